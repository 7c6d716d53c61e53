package main

import (
	"context"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc"
)

// lockstepClient is Lockstep's client over gRPC, with the default settings.
type lockstepClient struct {
	client *lockstep.Client
	cache  *lockstep.Cache
}

func connectLockstep(ctx context.Context, addresses []string) (library, error) {
	client, err := lockstep.NewClient(lockstep.Config{Endpoints: addresses, Transport: lockstepgrpc.Transport})
	if err != nil {
		return nil, err
	}
	cache := client.Cache("bench")
	return &lockstepClient{client, cache}, cache.Declare(ctx, lockstep.NamespaceSettings{})
}

func (l *lockstepClient) LockAndRelease(ctx context.Context, name string) error {
	lock, err := l.client.Lock(ctx, name)
	if err != nil {
		return err
	}
	return lock.Release(ctx)
}

func (l *lockstepClient) Get(ctx context.Context, key string) ([]byte, error) {
	entry, err := l.cache.Get(ctx, key)
	if entry == nil {
		return nil, err
	}
	return entry.Value, err
}

func (l *lockstepClient) Put(ctx context.Context, key string, value []byte) error {
	_, err := l.cache.Put(ctx, key, value)
	return err
}

func (l *lockstepClient) Close() error {
	l.client.Close()
	return nil
}
