package lockstep

import (
	"context"
	"fmt"
	"time"
)

// What the cluster takes as a longest hold, and as the period of a job.
const shortestSpan, longestSpan = 100 * time.Millisecond, 366 * 24 * time.Hour

// MaxHold has the cluster take a hold away after this time, 100 ms to 366 days, in case its holder hangs. The holder
// loses it a twentieth earlier, with ErrNotHeld. The session and its other holds live on.
func MaxHold(limit time.Duration) Option {
	return func(o *options) { o.maxHold = &limit }
}

func checkSpan(what string, span time.Duration) error {
	if span < shortestSpan || span > longestSpan {
		return fmt.Errorf("lockstep: %s must be 100 ms to 366 days, not %v", what, span)
	}
	return nil
}

// limit tells the cluster when to end a hold that nobody uses yet.
func (h *Hold) limit(ctx context.Context, maxHold time.Duration) error {
	h.maxHold, h.since = maxHold, now()
	limited, cancel := noWait().limit(ctx, h.session.gateway.config.RequestTimeout)
	defer cancel()
	if err := h.call(limited, "LimitHold", map[string]any{"maxHoldMs": millis(maxHold)}, nil); err != nil {
		return orCancelled(ctx, err)
	}
	go func() {
		for h.overdue() == nil {
			if !sleep(h.ctx, clamp(h.timeLeft(), 0, clockInterval)) && h.overdue() == nil {
				return
			}
		}
		h.session.owners.remove(h, false)
		h.session.gateway.config.Logf("%v", h.overdue())
	}()
	return nil
}

func (h *Hold) timeLeft() time.Duration {
	return h.maxHold - h.maxHold/rateMargin - h.since.elapsed()
}

// overdue ends a hold whose time is up, and returns the error that says so.
func (h *Hold) overdue() error {
	if h.maxHold == 0 {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx.Err() == nil && h.timeLeft() <= 0 {
		message := fmt.Sprintf("%q was held for longer than its MaxHold of %v", h.name, h.maxHold)
		h.expiry = &Error{Code: "failed_precondition", Reason: "STALE_TOKEN", Message: message}
		h.cancel()
	}
	return h.expiry
}
