package lockstep

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
)

// Bytes of the key's SHA-256 in the name of its lock: a key may be longer than a name, and need not be text.
const loadHashBytes = 16

// Loader makes the value of a key. A nil value says that there is none.
type Loader func(ctx context.Context) ([]byte, error)

// loading marks the context of a loader.
type loading struct{ lock string }

// GetOrLoad returns a key's value. If there is none, one caller in all processes runs its loader and stores the result,
// while the others wait. It needs the right `lock use cache-load/NAMESPACE/*`.
//
// The result is not stored if it is nil, or if the key was written or deleted meanwhile. If the cache is full or does not
// answer, GetOrLoad returns what it has loaded, and logs that. The callers of this client that wait for a loader share
// its error.
func (c *Cache) GetOrLoad(ctx context.Context, key string, loader Loader, lifetime ...Lifetime) ([]byte, error) {
	var options mutation
	if err := applyAll(&options, lifetime); err != nil {
		return nil, err
	}
	entry, err := c.Get(ctx, key)
	if entry != nil {
		return entry.Value, nil
	}
	// All clients use this name, so programs in different languages share their loads.
	hash := sha256.Sum256([]byte(key))
	// Other callers share the load, so it has no fence.
	l := &load{cache: c.client.Cache(c.namespace), key: key, loader: loader, lifetime: Lifetime{options.Lifetime}, isBypassed: err != nil}
	l.lockName = fmt.Sprintf("cache-load/%s/%x", c.namespace, hash[:loadHashBytes])
	if err := l.bypass(ctx, err); err != nil {
		return nil, err
	} else if ctx.Value(loading{l.lockName}) != nil {
		// A loader asks for its own key, and would wait for itself.
		return loader(ctx)
	}
	return l.inTurn(ctx)
}

// load is one miss. Callers share a value only if its load began after they came: an earlier one may have read what they
// have changed since. A process waits for one load of another, never for a series of them.
type load struct {
	cache         *Cache
	key, lockName string
	loader        Loader
	lifetime      Lifetime
	// isBypassed says that the cache could not be read.
	isBypassed bool
	// lease is set if it may store.
	lease *loadLease
}

// inTurn waits for the client's other callers, and takes their outcome or makes one.
func (l *load) inTurn(ctx context.Context) ([]byte, error) {
	flights := l.cache.client.flights
	f, number := flights.join(l.lockName)
	defer flights.leave(l.lockName, f)
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if number < f.sharedBelow {
		return bytes.Clone(f.value), f.err
	}
	defer func() { l.lease.release(ctx) }()
	sharedBelow := flights.arrivals(f)
	value, err := l.awaitProcesses(ctx)
	if err = l.bypass(ctx, err); err != nil {
		return nil, err
	}
	if value == nil {
		sharedBelow = flights.arrivals(f)
		if value, err = l.loader(context.WithValue(ctx, loading{l.lockName}, true)); err == nil {
			value = l.store(ctx, value)
		} else if ctx.Err() != nil {
			// That is no reason for the others to fail.
			return nil, err
		} else {
			value, sharedBelow = nil, flights.arrivals(f)
		}
	}
	f.sharedBelow, f.value, f.err = sharedBelow, bytes.Clone(value), err
	return value, err
}

// awaitProcesses returns the value that another process has stored, or nil if this one is to load.
func (l *load) awaitProcesses(ctx context.Context) ([]byte, error) {
	if l.isBypassed {
		return nil, nil
	}
	for hasWaited := false; ; hasWaited = true {
		if value, err := l.get(ctx); value != nil || err != nil {
			return value, err
		}
		lock, err := l.cache.client.Lock(ctx, l.lockName, Owner(""), NoWait())
		if err == nil {
			return l.takeLease(ctx, lock)
		} else if !errors.Is(err, ErrLocked) {
			return nil, err
		} else if hasWaited {
			return nil, nil
		} else if err := l.awaitLock(ctx); err != nil {
			return nil, err
		}
	}
}

// awaitLock passes the lock on at once. If each waiter kept it for a load that fails, the last would wait for all.
func (l *load) awaitLock(ctx context.Context) error {
	client := l.cache.client
	for {
		// Without a timeout, Lock would also wait for a cluster that is down.
		lock, err := client.Lock(ctx, l.lockName, Owner(""), Timeout(client.gateway.config.RequestTimeout))
		if err == nil {
			_ = lock.Release(ctx)
		}
		if !errors.Is(err, ErrLocked) {
			return err
		}
	}
}

// takeLease marks the key, or returns the value that it has got meanwhile.
func (l *load) takeLease(ctx context.Context, lock *Lock) ([]byte, error) {
	lease := &loadLease{cache: l.cache, key: l.key, lock: lock, unchanged: IfAbsent()}
	// A value that came and went explains one refusal. A key that keeps changing is not worth storing.
	var value []byte
	var err error
	for tries := 0; tries < maxMarkTries && value == nil && err == nil; tries++ {
		if err = lease.mark(ctx); err == nil {
			lease.keep(ctx)
			l.lease = lease
			return nil, nil
		} else if errors.Is(err, ErrConditionFailed) {
			value, err = l.get(ctx)
		}
	}
	_ = lock.Release(ctx)
	return value, err
}

// store returns the key's value: the one that was loaded, unless somebody has written a newer one.
func (l *load) store(ctx context.Context, loaded []byte) []byte {
	if loaded == nil || l.lease == nil {
		return loaded
	}
	err := l.lease.store(ctx, loaded, l.lifetime)
	if errors.Is(err, ErrConditionFailed) {
		var newer []byte
		if newer, err = l.get(ctx); newer != nil {
			return newer
		}
	}
	if err != nil && ctx.Err() == nil {
		l.warn(err)
	}
	return loaded
}

func (l *load) get(ctx context.Context) ([]byte, error) {
	result, err := l.cache.executeOne(ctx, getOperation(l.key))
	return result.Get.Value, err
}

// bypass returns nil if the load is to go on without the cache. That would hide the program's own mistakes for good.
func (l *load) bypass(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return orCancelled(ctx, err)
	}
	switch reason := reasonOf(err); reason {
	case "INVALID_ARGUMENT", "NAMESPACE_NOT_FOUND", "PERMISSION_DENIED":
		return err
	default:
		if reason == "" && !errors.Is(err, ErrUnreachable) && !errors.Is(err, ErrSessionLost) {
			return err
		}
	}
	l.warn(err)
	return nil
}

func (l *load) warn(err error) {
	if client := l.cache.client; client.flights.mayWarn() {
		client.gateway.config.Logf("lockstep: a loaded value is not cached in namespace %q: %v", l.cache.namespace, err)
	}
}
