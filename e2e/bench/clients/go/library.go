package main

import "context"

// A library is one client, which all callers share. It also is a locker, a cache, or both.
type library interface {
	Close() error
}

type locker interface {
	// LockAndRelease returns once the servers have confirmed both.
	LockAndRelease(ctx context.Context, name string) error
}

type cache interface {
	Get(ctx context.Context, key string) ([]byte, error)
	Put(ctx context.Context, key string, value []byte) error
}

var libraries = map[string]func(ctx context.Context, addresses []string) (library, error){
	"etcd":     connectEtcd,
	"go_redis": connectGoRedis,
	"lockstep": connectLockstep,
}
