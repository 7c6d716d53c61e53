package lockstep

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"
)

// backoff returns the pause after so many failures in a row: exponential, bounded, with jitter.
func backoff(failures int) time.Duration {
	pause := firstPause
	for ; failures > 1 && pause < longestPause; failures-- {
		pause *= 2
	}
	if pause > longestPause {
		pause = longestPause
	}
	return pause/2 + time.Duration(random(int64(pause/2)))
}

// random returns a number below n. Before Go 1.20, math/rand gives every process the same ones.
func random(n int64) int64 {
	var bits [8]byte
	// Without randomness clients merely spread less well.
	_, _ = rand.Read(bits[:])
	return int64(binary.LittleEndian.Uint64(bits[:]) % uint64(n))
}

// sleep reports whether the whole time has passed before ctx ended.
func sleep(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// cancelOn cancels ctx when done is closed. It returns when ctx has ended.
func cancelOn(ctx context.Context, done <-chan struct{}, cancel context.CancelFunc) {
	select {
	case <-done:
		cancel()
	case <-ctx.Done():
	}
}

// withGrace returns a context that outlives ctx by grace, but keeps a deadline that is still ahead.
func withGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	wasLive := ctx.Err() == nil
	longer, cancel := context.WithCancel(context.Background())
	go func() {
		select {
		case <-ctx.Done():
			if !wasLive || ctx.Err() != context.DeadlineExceeded {
				sleep(longer, grace)
			}
			cancel()
		case <-longer.Done():
		}
	}()
	return longer, cancel
}

// cleanupContext returns the context for giving something back within a limit. That is usually deferred, and runs when
// a signal has cancelled ctx and the process is about to exit. Half the limit is enough to get past a silent node.
func cleanupContext(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	longer, endGrace := withGrace(ctx, limit/2)
	limited, cancel := context.WithTimeout(longer, limit)
	return limited, func() { cancel(); endGrace() }
}
