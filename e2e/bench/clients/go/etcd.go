package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// etcdClient takes all locks in one session, which spares etcd a lease for each.
type etcdClient struct {
	session *concurrency.Session
}

func connectEtcd(ctx context.Context, addresses []string) (library, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: addresses, Context: ctx})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(client)
	return &etcdClient{session}, err
}

func (e *etcdClient) LockAndRelease(ctx context.Context, name string) error {
	mutex := concurrency.NewMutex(e.session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

func (e *etcdClient) Close() error {
	return errors.Join(e.session.Close(), e.session.Client().Close())
}
