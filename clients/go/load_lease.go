package lockstep

import (
	"context"
	"sync"
	"time"
)

const (
	// How long a mark is relied on. Nodes remember it for a minute, which leaves the other half to the put.
	markLife = 30 * time.Second
	// So that one renewal may fail.
	markRenewal = 10 * time.Second
	// How often a load tries to set its mark.
	maxMarkTries = 2
)

// loadLease is the right to store a loaded value: the key's lock, and a mark on the key that any write or delete removes.
type loadLease struct {
	cache *Cache
	key   string
	lock  *Lock
	// unchanged holds while the mark is there, which was asked for at marked. Until stop, only the renewals use both.
	unchanged Condition
	marked    instant
	// stop ends the renewals, and abort also the one that is under way.
	stop, abort context.CancelFunc
	renewals    sync.WaitGroup
}

// mark sets the mark, or renews it. ErrConditionFailed says that the key has a value, or was written since the last mark.
func (l *loadLease) mark(ctx context.Context) error {
	asked := now()
	result, err := l.cache.executeOne(ctx, operation{Key: []byte(l.key), Delete: &mutation{MarkLoading: true, Condition: l.unchanged.wire}})
	if err != nil {
		return err
	} else if !result.Delete.Deleted {
		return ErrConditionFailed
	}
	l.unchanged, l.marked = IfVersion(Version(result.Delete.Version)), asked
	return nil
}

// keep renews the mark until store or release.
func (l *loadLease) keep(ctx context.Context) {
	ctx, l.abort = context.WithCancel(ctx)
	var pauses context.Context
	pauses, l.stop = l.lock.Context(ctx)
	l.renewals.Go(func() {
		for sleep(pauses, markRenewal) && l.isValid() {
			_ = l.mark(ctx)
		}
	})
}

func (l *loadLease) isValid() bool {
	return l.lock.Err() == nil && l.marked.elapsed() < markLife
}

// store fails with ErrConditionFailed if the lease is void.
func (l *loadLease) store(ctx context.Context, value []byte, lifetime Lifetime) error {
	// A renewal that is under way changes the version.
	l.stop()
	l.renewals.Wait()
	if !l.isValid() {
		return ErrConditionFailed
	}
	_, err := l.cache.Put(ctx, l.key, value, lifetime, l.unchanged)
	return err
}

// release lets other processes go on. It does nothing for nil.
func (l *loadLease) release(ctx context.Context) {
	if l != nil {
		l.abort()
		l.renewals.Wait()
		// It logs its own failure.
		_ = l.lock.Release(ctx)
	}
}
