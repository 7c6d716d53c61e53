package lockstep

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// A lease is extended once this part of it is over, so that other nodes can be asked before it ends.
	extensionsPerLease = 3
	// A node has this part of a lease to answer: what is left at an extension is enough to ask three.
	attemptsPerLease = 5
	// What the cluster takes as the length of a lease.
	shortestLease, longestLease = time.Second, 12 * time.Hour
)

var (
	errLeaseRanOut = fmt.Errorf("%w: no node confirmed it in time", ErrLeaseLost)
	errSettled     = fmt.Errorf("%w: the message was settled before", ErrLeaseLost)
)

// lease is a consumer's claim on one message. It counts as held only until the time that the cluster has confirmed, and
// ends once: with a verdict, or by being lost.
type lease struct {
	consumer *Consumer
	receipt  []byte
	// length is what each extension asks for: the queue's visibility.
	length time.Duration
	// limit is nil if the queue has no AttemptTimeout.
	limit *attemptLimit
	// lost ends if it is lost before the program's verdict.
	lost     context.Context
	markLost context.CancelCauseFunc
	verdict  chan settlement
	// told is closed when the verdict has its outcome.
	told    chan struct{}
	outcome error

	mu sync.Mutex
	// It lasts for granted from since.
	since   instant
	granted time.Duration
	// hasBegun says that the program has the message.
	hasBegun bool
	// end is nil while it is held.
	end error
}

// newLease counts from now. The node tells how much was left when it answered, which is a little less than the visibility.
func newLease(consumer *Consumer, receipt []byte, left time.Duration, limit *attemptLimit) *lease {
	l := &lease{consumer: consumer, receipt: receipt, limit: limit, since: now(), granted: left}
	l.length = clamp((left + time.Second - 1).Truncate(time.Second), shortestLease, longestLease)
	l.verdict, l.told = make(chan settlement, 1), make(chan struct{})
	l.lost, l.markLost = context.WithCancelCause(context.Background())
	return l
}

// times returns how long it is until the lease is due for an extension, and until it ends.
func (l *lease) times() (due, left time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	elapsed := l.since.elapsed()
	return l.granted/extensionsPerLease - elapsed, l.granted - l.granted/rateMargin - elapsed
}

// err returns nil while it is held.
func (l *lease) err() error {
	if _, left := l.times(); left <= 0 {
		l.lose(errLeaseRanOut)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enforceLimit()
	return l.end
}

// begin reports whether the program may still have the message.
func (l *lease) begin() bool {
	_ = l.err()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasBegun = l.end == nil
	return l.hasBegun
}

// enforceLimit settles a message whose time is up. The caller holds the mutex.
func (l *lease) enforceLimit() {
	if l.end != nil || l.limit == nil || l.limit.left(l.hasBegun) > 0 {
		return
	}
	l.end = errAttemptTimedOut
	l.consumer.returnCredit()
	if l.hasBegun {
		l.verdict <- backOff(attemptTimedOut)
	} else {
		l.verdict <- settlement{GiveBack: &struct{}{}}
	}
	l.markLost(l.end)
}

// pause returns how long keep has nothing to do.
func (l *lease) pause() time.Duration {
	due, _ := l.times()
	if l.limit != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		due = min(due, l.limit.left(l.hasBegun))
	}
	return clamp(due, 0, clockInterval)
}

// finish ends it for this cause, and reports whether it was held until now.
func (l *lease) finish(cause error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end != nil {
		return false
	}
	l.end = cause
	l.consumer.returnCredit()
	return true
}

func (l *lease) lose(cause error) bool {
	wasHeld := l.finish(cause)
	if wasHeld {
		l.markLost(cause)
	}
	return wasHeld
}

// decide has the cluster told what becomes of the message, unless the lease has ended.
func (l *lease) decide(verdict settlement) error {
	if l.err() != nil || !l.finish(errSettled) {
		return l.err()
	}
	l.verdict <- verdict
	return nil
}

// keep extends the lease until it ends, and tells the cluster its verdict.
func (l *lease) keep() {
	defer close(l.told)
	c := l.consumer
	for closing := c.closing.Done(); ; {
		select {
		case verdict := <-l.verdict:
			_, l.outcome = l.tell(c.settler.ctx, verdict)
			return
		case <-l.lost.Done():
			// A lease that its limit has ended has a verdict too.
			if len(l.verdict) == 0 {
				return
			}
		case <-closing:
			if closing = nil; l.lose(fmt.Errorf("%w: the consumer is %w", ErrLeaseLost, ErrClosed)) {
				// An open poll would get the message again.
				<-c.fetched
				_, _ = l.tell(c.settler.ctx, settlement{GiveBack: &struct{}{}})
				return
			}
		case <-time.After(l.pause()):
			if due, _ := l.times(); l.err() == nil && due <= 0 {
				_ = l.extend(c.closing)
			}
		}
	}
}

// extend asks for a whole lease again. It loses the lease if that fails, unless ctx has ended.
func (l *lease) extend(ctx context.Context) error {
	if err := l.err(); err != nil {
		return err
	}
	sent, err := l.tell(ctx, settlement{Extend: &extension{By: l.length}})
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		// A lease that has run out has its error already.
		if l.err() == nil {
			l.lose(fmt.Errorf("%w (%v)", ErrLeaseLost, err))
		}
		return l.err()
	}
	l.mu.Lock()
	// The cluster counts from when it heard of it, which was after it was sent.
	if l.length-sent.elapsed() > l.granted-l.since.elapsed() {
		l.since, l.granted = sent, l.length
	}
	l.mu.Unlock()
	return l.err()
}

// tell repeats a settlement until it has a final answer, the lease runs out, or ctx ends. It returns when the attempt
// that succeeded was sent.
func (l *lease) tell(ctx context.Context, what settlement) (sent instant, err error) {
	what.Receipt = l.receipt
	var isInDoubt bool
	for failures := 1; ; failures++ {
		one := l.consumer.settler.submit(what, l.length/attemptsPerLease)
		if err = awaitWithin(ctx, l, one.done); err != nil {
			return sent, inDoubt(err)
		} else if one.err == nil {
			return one.sent, nil
		}
		isInDoubt = isInDoubt || one.isInDoubt
		if err = one.err; mayPass(err) {
			err = awaitWithin(ctx, l, time.After(pauseAfter(failures, err)))
		}
		if err != nil && isInDoubt {
			return sent, inDoubt(err)
		} else if err != nil {
			return sent, err
		}
	}
}

// awaitWithin waits for an event, unless the lease runs out or ctx ends first. Timers stop while the machine is
// suspended, so it keeps reading the clock.
func awaitWithin[T any](ctx context.Context, l *lease, event <-chan T) error {
	for {
		_, left := l.times()
		if left <= 0 {
			return errLeaseRanOut
		}
		select {
		case <-event:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(min(left, clockInterval)):
		}
	}
}
