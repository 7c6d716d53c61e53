package lockstepgrpc

import (
	"context"
	"errors"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

func (s step) lifetime() lockstep.Lifetime {
	switch {
	case s.TTL != 0:
		return lockstep.TTL(inMillis(s.TTL))
	case s.TTLIfNew != 0:
		return lockstep.TTLIfNew(inMillis(s.TTLIfNew))
	case s.ClearTTL:
		return lockstep.ClearTTL()
	}
	return lockstep.Lifetime{}
}

func (r *run) condition(s step) lockstep.Condition {
	switch {
	case s.IfAbsent:
		return lockstep.IfAbsent()
	case s.IfPresent:
		return lockstep.IfPresent()
	case s.IfVersion != "":
		seen, _ := r.made.Load(s.IfVersion)
		return lockstep.IfVersion(seen.(*lockstep.Entry).Version)
	}
	return lockstep.Condition{}
}

func (r *run) performOnCache(ctx context.Context, s step, _ any) (any, error) {
	cache := r.client.Cache(r.scope)
	if hold, ok := r.made.Load(s.Fence); ok && s.Fence != "" {
		cache = cache.Fenced(hold.(held).Name(), hold.(held).Token())
	}
	switch s.Do {
	case "create_namespace":
		return nil, cache.Create(ctx, lockstep.NamespaceSettings{DeletionProtection: s.DeletionProtection})
	case "delete_namespace":
		return nil, cache.DeleteNamespace(ctx)
	case "get":
		entry, err := cache.Get(ctx, s.Key)
		if entry == nil {
			return nil, err
		}
		return described{entry, string(entry.Value)}, err
	case "put":
		_, err := cache.Put(ctx, s.Key, []byte(s.Value), s.lifetime(), r.condition(s))
		if errors.Is(err, lockstep.ErrConditionFailed) {
			return false, nil
		}
		return true, err
	case "delete":
		return cache.Delete(ctx, s.Key)
	case "increment":
		return cache.Increment(ctx, s.Key, s.By, s.lifetime())
	}
	return nil, errNoSuchOperation
}
