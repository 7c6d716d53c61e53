package lockstep

import (
	"fmt"
	"time"
)

const (
	// One part in so many of an attempt's time may pass before Receive returns its message. As much is left at the end, for
	// the verdict's way to the cluster.
	attemptSlack = 10
	// But that way takes no longer than this.
	longestVerdictWay = time.Second
	// The error that the message keeps, as the cluster words it.
	attemptTimedOut = "the attempt timed out"
)

var errAttemptTimedOut = fmt.Errorf("%w: %s", ErrLeaseLost, attemptTimedOut)

// attemptLimit is the time of one attempt in a queue with an AttemptTimeout.
//
// The cluster ends such a lease, but cannot tell a handler that hangs from a message that was only fetched ahead. So the
// consumer says which it was, before that: an attempt fails only if the program has had the message for most of its time.
type attemptLimit struct {
	// deadline is for contexts. Their clock stops while the machine is suspended, so since and length count too.
	deadline time.Time
	since    instant
	length   time.Duration
	// beginWithin is how long the message may wait for Receive.
	beginWithin time.Duration
}

// newAttemptLimit counts from now. It returns nil for 0, which stands for no limit.
func newAttemptLimit(left time.Duration) *attemptLimit {
	if left == 0 {
		return nil
	}
	length := left - min(left/attemptSlack, longestVerdictWay)
	return &attemptLimit{deadline: time.Now().Add(length), since: now(), length: length, beginWithin: left / attemptSlack}
}

// left returns how long the consumer may still keep the message.
func (a *attemptLimit) left(hasBegun bool) time.Duration {
	if !hasBegun {
		return a.beginWithin - a.since.elapsed()
	}
	return min(time.Until(a.deadline), a.length-a.since.elapsed())
}
