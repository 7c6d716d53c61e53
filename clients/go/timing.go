package lockstep

import (
	"context"
	"math/rand/v2"
	"time"
)

// backoff returns the pause after so many failures in a row: exponential, bounded, with jitter.
func backoff(failures int) time.Duration {
	pause := firstPause
	for ; failures > 1 && pause < longestPause; failures-- {
		pause *= 2
	}
	pause = min(pause, longestPause)
	return pause/2 + rand.N(pause/2)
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

// withGrace returns a context that outlives ctx by grace, but keeps a deadline that is still ahead.
func withGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	wasLive := ctx.Err() == nil
	longer, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(ctx, func() {
		if !wasLive || ctx.Err() != context.DeadlineExceeded {
			sleep(longer, grace)
		}
		cancel()
	})
	return longer, func() { stop(); cancel() }
}

// cleanupContext returns the context for giving something back within a limit. That is usually deferred, and runs when
// a signal has cancelled ctx and the process is about to exit. Half the limit is enough to get past a silent node.
func cleanupContext(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	longer, endGrace := withGrace(ctx, limit/2)
	limited, cancel := context.WithTimeout(longer, limit)
	return limited, func() { cancel(); endGrace() }
}
