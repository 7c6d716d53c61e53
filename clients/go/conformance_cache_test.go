package lockstep

import (
	"context"
	"errors"
)

func (s step) lifetime() Lifetime {
	switch {
	case s.TTL != 0:
		return TTL(inMillis(s.TTL))
	case s.TTLIfNew != 0:
		return TTLIfNew(inMillis(s.TTLIfNew))
	case s.ClearTTL:
		return ClearTTL()
	}
	return Lifetime{}
}

func (r *run) condition(s step) Condition {
	switch {
	case s.IfAbsent:
		return IfAbsent()
	case s.IfPresent:
		return IfPresent()
	case s.IfVersion != "":
		seen, _ := r.made.Load(s.IfVersion)
		return IfVersion(seen.(*Entry).Version)
	}
	return Condition{}
}

func (r *run) performOnCache(ctx context.Context, s step, _ any) (any, error) {
	cache := r.client.Cache(r.scope)
	switch s.Do {
	case "create_namespace":
		return nil, cache.Create(ctx, NamespaceSettings{})
	case "get":
		entry, err := cache.Get(ctx, s.Key)
		if entry == nil {
			return nil, err
		}
		return described{entry, string(entry.Value)}, err
	case "put":
		_, err := cache.Put(ctx, s.Key, []byte(s.Value), s.lifetime(), r.condition(s))
		if errors.Is(err, ErrConditionFailed) {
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
