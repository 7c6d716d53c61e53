package lockstep

import (
	"context"
	"fmt"
	"time"
	"unicode/utf8"
)

// The longest wait that the cluster counts. A longer one has no limit.
const maxWait = 24 * time.Hour

// Option changes a request. Without any, it waits until its context ends.
type Option func(*options)

type options struct {
	owner    string
	hasOwner bool
	// timeout is nil for no limit, and 0 for no wait.
	timeout *time.Duration
	// maxHold is nil for no limit.
	maxHold *time.Duration
	// isNested says that the caller holds other locks.
	isNested bool
	// waitsForOwn lets a job wait for its last run, which the goroutine may have handed to another.
	waitsForOwn bool

	offset        time.Duration
	catchUp       int
	timeZone      string
	startWithNext bool
}

// NoWait fails with ErrLocked unless the request can be granted at once.
func NoWait() Option {
	return Timeout(0)
}

// Timeout fails with ErrLocked if the request is not granted in time. Unlike a context's deadline it is counted by the
// cluster, so the error says that the lock was busy, not that the nodes were slow.
func Timeout(limit time.Duration) Option {
	return func(o *options) {
		o.timeout = nil
		if limit <= maxWait {
			wait := clamp(limit, 0, maxWait)
			o.timeout = &wait
		}
	}
}

// Owner names a thread of control, which may take again what it holds. Deadlocks are found between owners, so give the
// same one to all requests of a goroutine that takes several locks one after another. Client.Lock does that by itself,
// unless it gets this option. Requests without an owner, or with "", exclude each other even in one session.
func Owner(name string) Option {
	return func(o *options) { o.owner, o.hasOwner = name, true }
}

func collect(given []Option) options {
	o := options{catchUp: defaultCatchUp}
	for _, option := range given {
		option(&o)
	}
	return o
}

// after returns the options for what is left of the wait.
func (o options) after(elapsed time.Duration) options {
	if o.timeout != nil {
		Timeout(*o.timeout - elapsed)(&o)
	}
	return o
}

// wait returns what the cluster is told.
func (o options) wait() map[string]any {
	switch {
	case o.timeout == nil:
		return map[string]any{}
	case *o.timeout == 0:
		return map[string]any{"noWait": struct{}{}}
	}
	return map[string]any{"timeoutMs": millis(*o.timeout)}
}

// mayWait reports whether a node may rightly keep the request open.
func (o options) mayWait() bool {
	return o.timeout == nil || *o.timeout > 0
}

// limit ends ctx when the answer is overdue.
func (o options) limit(ctx context.Context, requestTimeout time.Duration) (context.Context, context.CancelFunc) {
	if o.timeout == nil {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, *o.timeout+requestTimeout)
}

// checkText refuses what encoding/json would silently change, so that two names could become one.
func checkText(texts ...string) error {
	for _, text := range texts {
		if !utf8.ValidString(text) {
			return fmt.Errorf("lockstep: %.100q is not valid UTF-8", text)
		}
	}
	return nil
}
