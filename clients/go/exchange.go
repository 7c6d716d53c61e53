package lockstep

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// So that each node of a cluster of three is asked once if one is silent.
	attemptsPerTimeout = 3
	// Attempts of one call that are open at a time: two rounds. Each takes a connection.
	maxOpenAttempts = 2 * attemptsPerTimeout
	// Patience grows no further: a node that works answers or refuses far sooner.
	longestPatience = 20 * time.Second
)

// exchange is the attempts at one call, up to its answer or the end of one long poll.
//
// A slow node is not a dead one: when an attempt is overdue the next node is asked as well, and the first answer counts.
// Only a wait for a lock has one attempt at a time, because each takes a connection for long and a repeat keeps its place.
type exchange struct {
	gateway *gateway
	call    call
	ended   chan *attempt
	// open is in the order of sending.
	open   []*attempt
	latest *attempt
	// patience is how long an attempt has before the next begins. It doubles after each round without an answer.
	patience time.Duration
	overdue  int
	// isInDoubt says that an attempt may have taken effect without an answer.
	isInDoubt bool
	// full is set if the last refusal was for lack of room. A node that is silent or down does not hide that.
	full error

	last         error
	failures     int
	firstFailure time.Time
	isReported   bool
}

func (g *gateway) newExchange(c call) *exchange {
	x := &exchange{gateway: g, call: c, patience: c.patience, last: errors.New("no answer")}
	x.ended = make(chan *attempt, maxOpenAttempts)
	if x.patience == 0 {
		x.patience = g.patience()
	}
	return x
}

// run returns the final answer. isWaiting reports the end of a long poll instead.
func (x *exchange) run(ctx context.Context) (isWaiting bool, err error) {
	attempts, cancel := context.WithCancel(ctx)
	defer func() { cancel(); x.finish(ctx) }()
	due := time.Now()
	for ctx.Err() == nil {
		a := x.await(ctx, due)
		if a == nil {
			if ctx.Err() == nil {
				x.begin(attempts)
				due = time.Now().Add(x.patience)
			}
			continue
		}
		var refusal *Error
		if a.err == nil || errors.As(a.err, &refusal) && !x.gateway.isRetried(refusal, x.call) {
			x.accept(a)
			if a.err == nil && x.call.requestID != "" {
				x.awaitLatest(ctx, due)
			}
			return false, a.err
		}
		if x.call.isUnrepeatable && x.isInDoubt {
			x.fail(a)
			break
		}
		if x.call.waits && reasonOf(a.err) == "NO_ANSWER" && time.Since(a.began) >= x.gateway.longPoll/2 {
			return true, nil
		}
		if ctx.Err() == nil {
			if pause := x.fail(a); a == x.latest {
				due = time.Now().Add(pause)
			}
		}
	}
	if reason := reasonOf(x.last); reason == "LIMIT_EXCEEDED" || reason == "UNAUTHENTICATED" {
		return false, x.last
	}
	if x.full != nil {
		return false, x.full
	}
	return false, fmt.Errorf("%w (%v)", ErrUnreachable, x.last)
}

// await returns an attempt that has ended; nil when the next one is to begin, or ctx has ended.
func (x *exchange) await(ctx context.Context, due time.Time) *attempt {
	if x.latest == nil {
		return nil
	}
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	var left <-chan struct{}
	for {
		select {
		case a := <-x.ended:
			x.settle(a)
			return a
		case <-ctx.Done():
			return nil
		case <-timer.C:
			if x.call.waits && len(x.open) > 0 {
				// Silence says nothing here, so a wait follows the other requests when they find the node dead.
				left = x.latest.from.left
			} else if x.call.isUnrepeatable && len(x.open) > 0 {
				// No other node may be asked, but the next call need not wait for this one too.
				x.gateway.suspect(x.latest.index, x.patience)
				x.gateway.leave(x.latest.from)
			} else if len(x.open) < maxOpenAttempts {
				return nil
			}
		case <-left:
			x.latest.cancel()
			left = nil
			x.lengthen()
		}
	}
}

// awaitLatest returns when the latest attempt has ended or is overdue. Until then the caller's next call could overtake it.
func (x *exchange) awaitLatest(ctx context.Context, due time.Time) {
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	for len(x.open) > 0 && x.open[len(x.open)-1] == x.latest {
		select {
		case a := <-x.ended:
			x.settle(a)
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// begin starts an attempt: at the client's node, or at the next one while earlier attempts are open.
func (x *exchange) begin(ctx context.Context) {
	from := x.gateway.node()
	index := from.index
	if len(x.open) > 0 && from == x.latest.from {
		index = (x.latest.index + 1) % len(x.gateway.urls)
	}
	if len(x.open) > 0 && x.open[len(x.open)-1] == x.latest {
		x.gateway.suspect(x.latest.index, x.patience)
		if x.overdue++; x.overdue%attemptsPerTimeout == 0 {
			x.lengthen()
		}
	}
	limit := attemptsPerTimeout * x.patience
	if x.call.waits {
		limit = x.gateway.longPoll + x.patience
	} else if limit < x.gateway.config.RequestTimeout {
		limit = x.gateway.config.RequestTimeout
	}
	if x.call.isRepeat != nil {
		*x.call.isRepeat = x.isInDoubt || len(x.open) > 0
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	a := &attempt{from: from, index: index, began: time.Now(), sent: now(), cancel: cancel}
	x.open, x.latest = append(x.open, a), a
	request := x.call.request()
	go func() {
		defer cancel()
		a.err = x.gateway.send(ctx, a, x.call, request)
		x.ended <- a
	}()
}

func (x *exchange) lengthen() {
	if x.patience < longestPatience {
		x.patience = clamp(2*x.patience, 0, longestPatience)
	}
}

// settle takes an attempt that has ended off the open ones, and decodes its answer.
func (x *exchange) settle(a *attempt) {
	for at, open := range x.open {
		if open == a {
			x.open = append(x.open[:at], x.open[at+1:]...)
			break
		}
	}
	if a.err == nil {
		a.err = a.decode(x.gateway.urls[a.index], x.call.answer)
	}
	x.isInDoubt = x.isInDoubt || a.err != nil && a.isSent.Load() && mayHaveActed(a.err)
}

// accept takes the final answer. The client follows a node that has overtaken its own.
func (x *exchange) accept(a *attempt) {
	if x.call.sent != nil {
		*x.call.sent = a.sent
	}
	if len(x.open) > 0 && x.open[0].began.Before(a.began) {
		x.gateway.move(x.open[0].from, a.index)
	}
}

// fail notes an attempt that failed, and returns the pause before the next.
func (x *exchange) fail(a *attempt) time.Duration {
	g := x.gateway
	// A wait that a node has kept open for a while was not failing meanwhile.
	if x.failures == 0 || x.call.waits && time.Since(a.began) >= quietPeriod {
		x.firstFailure = time.Now()
	}
	x.last, x.failures = a.err, x.failures+1
	if x.call.onFailure != nil {
		x.call.onFailure(a.err)
	}
	if !x.isReported && time.Since(x.firstFailure) >= quietPeriod {
		x.isReported = true
		g.outage.begin(a.err)
	}
	// The first round through the nodes is quick.
	pause := backoff(1 + (x.failures-1)/len(g.urls))
	var refusal *Error
	if errors.As(a.err, &refusal) && refusal.Reason != "" {
		x.full = nil
		if refusal.isFull() {
			x.full = fullError{refusal.Message, refusal.Reason}
		}
	}
	if refusal != nil && refusal.Reason == "LIMIT_EXCEEDED" {
		if refusal.retryAfter > pause {
			return refusal.retryAfter
		}
	} else if a.index == a.from.index {
		g.leave(a.from)
	}
	return pause
}

// finish waits for the attempts that were cancelled, since they may have been sent, and closes the outage's entry.
func (x *exchange) finish(ctx context.Context) {
	unanswered := len(x.open)
	for range x.open {
		a := <-x.ended
		x.isInDoubt = x.isInDoubt || a.isSent.Load()
	}
	if x.isReported {
		x.gateway.outage.end()
	} else if ctx.Err() != nil && !x.call.waits && (x.failures >= len(x.gateway.urls) || unanswered > 1) {
		// The caller may get only its context's error.
		x.gateway.outage.begin(x.last)
		x.gateway.outage.end()
	}
}
