package lockstep

import (
	"context"
	"errors"
	"fmt"
	"time"
)

var errClientClosed = fmt.Errorf("lockstep: the client is %w", ErrClosed)

// Lock takes a lock exclusively, in a session that the client opens, and replaces when it is lost. A wait goes on in
// the new session; a lock that was held is lost. ctx limits only the wait.
//
// The deadlock detector knows which goroutine has taken the lock: one of two that take locks in opposite order gets
// ErrDeadlock. So does one that waits for itself: when its Timeout or the deadline of ctx ends, and without a Timeout
// after 30 s at the latest. Pass Owner("") if you hand the lock to another goroutine.
func (c *Client) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return first(c.LockAll(ctx, []LockSpec{{Name: name}}, options...))
}

// RLock takes a lock shared, which excludes only exclusive holders. Otherwise it is like Lock.
func (c *Client) RLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return first(c.LockAll(ctx, []LockSpec{{Name: name, Shared: true}}, options...))
}

// LockAll takes up to 64 locks, all or nothing, and returns them in order. Otherwise it is like Lock.
func (c *Client) LockAll(ctx context.Context, locks []LockSpec, given ...Option) ([]*Lock, error) {
	return inDefaultSession(ctx, c, collect(given), func(s *Session, o options) ([]*Lock, error) {
		if o.hasOwner {
			return s.lockAll(ctx, locks, o)
		}
		return s.lockAsGoroutine(ctx, locks, o)
	})
}

// Semaphore takes permits of a semaphore, in the same session as Lock.
func (c *Client) Semaphore(ctx context.Context, name string, size, permits int, given ...Option) (*Hold, error) {
	return inDefaultSession(ctx, c, collect(given), func(s *Session, o options) (*Hold, error) {
		return s.semaphore(ctx, name, size, permits, o)
	})
}

// ResizeSemaphore stores a semaphore's size, 1 to 65,536, which from then on overrides the one that its users name.
// Holders keep their permits.
func (c *Client) ResizeSemaphore(ctx context.Context, name string, size int) error {
	if err := checkText(name); err != nil {
		return err
	}
	request := fixed(map[string]any{"name": name, "size": size})
	id, end := c.gateway.ids.next()
	defer end()
	return c.gateway.request(ctx, call{method: lockService + "ResizeSemaphore", request: request, requestID: id})
}

// inDefaultSession calls take with one session after another, for as long as they are lost and the wait may last.
func inDefaultSession[T any](ctx context.Context, c *Client, o options, take func(*Session, options) (T, error)) (T, error) {
	var taken T
	began := time.Now()
	for failures := 1; ; failures++ {
		session, err := c.defaultSession(ctx)
		if err == nil {
			taken, err = take(session, o.after(time.Since(began)))
			// A goroutine must not go on as if it still held its other locks.
			if !errors.Is(err, ErrSessionLost) || session.owners.holdsAny(goroutineID()) {
				return taken, err
			}
		} else if !isOutage(err) {
			return taken, err
		}
		// Even without time to wait, a session that turns out to be over is replaced once.
		if !o.after(time.Since(began)).mayWait() && (session == nil || failures > 1) {
			return taken, err
		}
		if !sleep(ctx, backoff(failures)) {
			return taken, ctx.Err()
		}
	}
}

// sessionOpening is one attempt to open the default session. All who wait for it share its result.
type sessionOpening struct {
	cancel  context.CancelFunc
	done    chan struct{}
	session *Session
	err     error
}

func (o *sessionOpening) isSpent() bool {
	select {
	case <-o.done:
		return o.err != nil || o.session.Err() != nil
	default:
		return false
	}
}

func (c *Client) defaultSession(ctx context.Context) (*Session, error) {
	c.mu.Lock()
	if c.isClosed {
		c.mu.Unlock()
		return nil, errClientClosed
	}
	if c.opening == nil || c.opening.isSpent() {
		c.opening = c.openDefaultSession()
	}
	opening := c.opening
	c.mu.Unlock()
	select {
	case <-opening.done:
		return opening.session, opening.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Client) openDefaultSession() *sessionOpening {
	// Not under a caller's context: others wait for it too.
	ctx, cancel := context.WithCancel(context.Background())
	opening := &sessionOpening{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(opening.done)
		defer cancel()
		opening.session, opening.err = c.NewSession(ctx, SessionOptions{})
		if opening.err != nil && ctx.Err() != nil {
			opening.err = errClientClosed
		}
	}()
	return opening
}

func (c *Client) closeDefaultSession() {
	c.mu.Lock()
	opening := c.opening
	c.isClosed = true
	c.mu.Unlock()
	if opening == nil {
		return
	}
	opening.cancel()
	if <-opening.done; !opening.isSpent() {
		// It logs its own failure.
		_ = opening.session.Close(context.Background())
	}
}
