package lockstep

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// Hold is something that a session holds: a lock, permits of a semaphore, or the lead of an election.
//
// Send Token with each write, so that the resource behind the lock can refuse a holder that was replaced without
// knowing it.
type Hold struct {
	session *Session
	name    string
	// ctx ends with the hold.
	ctx    context.Context
	cancel context.CancelFunc
	// turn is taken by whatever uses the token: while a conversion has no answer, the token is unknown.
	turn chan struct{}
	// maxHold counts from since; 0 is no limit.
	maxHold time.Duration
	since   instant
	// goroutine is set while the session's owners know the hold, and guarded by their mutex.
	goroutine string

	mu       sync.Mutex
	token    uint64
	released bool
	// expiry is set if maxHold has ended it.
	expiry error
}

// holdRef names a hold in requests.
type holdRef struct {
	Name  string         `json:"name"`
	Token uint64         `json:"token,string"`
	Wait  map[string]any `json:"wait,omitempty"`
	Value []byte         `json:"value,omitempty"`
}

func (s *Session) newHold(granted grant) *Hold {
	h := &Hold{session: s, name: granted.Name, token: granted.Token, turn: make(chan struct{}, 1)}
	h.ctx, h.cancel = context.WithCancel(s.ctx)
	return h
}

// Name returns the name of what is held.
func (h *Hold) Name() string {
	return h.name
}

// Token returns the fencing token, which is greater than that of every earlier grant of this name.
func (h *Hold) Token() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.token
}

// Err returns nil while it is held, and then ErrSessionLost or ErrNotHeld. It reads the clock, so it is right even just
// after a pause of the process.
func (h *Hold) Err() error {
	if loss := h.session.Err(); loss != nil {
		return loss
	}
	if err := h.overdue(); err != nil {
		return err
	}
	if h.ctx.Err() != nil {
		return ErrNotHeld
	}
	return nil
}

// Lost returns a channel that is closed before anybody else can get the lock: when the session is lost or closed, at
// the end of MaxHold, or at Release.
func (h *Hold) Lost() <-chan struct{} {
	_ = h.Err()
	return h.ctx.Done()
}

// Context returns a child of parent that is also cancelled when the hold is lost. Run the protected work under it.
func (h *Hold) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	if h.Err() != nil {
		cancel()
	}
	stop := context.AfterFunc(h.ctx, cancel)
	context.AfterFunc(ctx, func() { stop() })
	return ctx, cancel
}

// Renew confirms with the cluster that it is held under its token. The session keeps it alive without this.
func (h *Hold) Renew(ctx context.Context) error {
	return h.use(ctx, noWait(), func(limited context.Context) error {
		request := fixed(struct {
			sessionRef
			Operation holdRef `json:"operation"`
		}{h.session.ref, h.ref()})
		return h.session.repeat(limited, call{method: lockService + "Renew", request: request})
	})
}

// Release gives it back; a second call does nothing. It works with a context that is already cancelled, as after a
// signal. If no node answers in time, it goes on in the background. ErrSessionLost and ErrNotHeld say that it was
// lost before.
func (h *Hold) Release(ctx context.Context) error {
	h.mu.Lock()
	again := h.released
	h.released = true
	h.mu.Unlock()
	if again {
		return nil
	}
	expiry := h.overdue()
	h.cancel()
	done := make(chan error, 1)
	go func() {
		h.turn <- struct{}{}
		defer func() { <-h.turn }()
		err := h.send(ctx, "Release", h.ref(), nil)
		// A deferred call drops its error.
		if err != nil && !errors.Is(err, ErrSessionLost) && !errors.Is(err, ErrNotHeld) {
			h.session.gateway.config.Logf("lockstep: %q stays held until its session ends: %v", h.name, err)
		}
		done <- err
	}()
	limited, cancel := cleanupContext(ctx, h.session.gateway.config.RequestTimeout)
	defer cancel()
	err := await(ctx, limited, done)
	h.session.owners.remove(h, err == nil)
	if expiry != nil {
		return expiry
	}
	return err
}

// call makes a request under the hold's token that needs no serial, because repeating it is harmless.
func (h *Hold) call(ctx context.Context, method string, fields map[string]any, answer any) error {
	s := h.session
	fields["sessionId"], fields["sessionSecret"] = strconv.FormatUint(uint64(s.ID()), 10), s.ref.Secret
	fields["name"], fields["token"] = h.name, strconv.FormatUint(h.Token(), 10)
	return s.repeat(ctx, call{method: lockService + method, request: fixed(fields), answer: answer})
}

func (h *Hold) ref() holdRef {
	return holdRef{Name: h.name, Token: h.Token()}
}

// send carries out an operation once, for as long as the session lives. ctx only says which trace it belongs to.
func (h *Hold) send(ctx context.Context, method string, operation holdRef, answer any) error {
	s := h.session
	serial := s.serials.begin()
	defer s.serials.finish(serial)
	request := s.numbered(serial, operation)
	c := call{method: lockService + method, request: request, answer: answer, persists: true, isNumbered: true}
	if method == "Release" {
		c.piped = func(ctx context.Context, link transport.Link, attempt *transport.Piped) error {
			_, err := s.operate(ctx, link, attempt, &transport.LockCall{Serial: serial, Release: grant{Name: h.name, Token: operation.Token}})
			return err
		}
	}
	return s.repeat(context.WithoutCancel(ctx), c)
}

// use runs work when no other operation uses the token. Once begun it runs to its end, even if the caller goes; its
// context then ends.
func (h *Hold) use(ctx context.Context, o options, work func(context.Context) error) error {
	limited, cancel := o.limit(ctx, h.session.gateway.config.RequestTimeout)
	defer cancel()
	done := make(chan error, 1)
	select {
	case h.turn <- struct{}{}:
	case <-h.ctx.Done():
		return h.Err()
	case <-limited.Done():
		return orCancelled(ctx, fmt.Errorf("%w: an earlier operation on %q has no answer", ErrUnreachable, h.name))
	}
	go func() {
		defer func() { <-h.turn }()
		err := h.Err()
		if err == nil {
			err = work(limited)
		}
		if errors.Is(err, ErrNotHeld) {
			h.cancel()
		}
		done <- err
	}()
	return orCancelled(ctx, await(ctx, limited, done))
}

// await returns the outcome of an operation that goes on in the background. It waits until limited ends.
func await(ctx, limited context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-limited.Done():
		return orCancelled(ctx, inDoubt(fmt.Errorf("%w: the operation goes on in the background", ErrUnreachable)))
	}
}

func noWait() options {
	return collect([]Option{NoWait()})
}

// Leadership is the lead of an election. Release resigns.
type Leadership struct {
	*Hold
}

// Proclaim publishes another value: at most 4,096 bytes.
func (l *Leadership) Proclaim(ctx context.Context, value []byte) error {
	value = append([]byte(nil), value...)
	return l.use(ctx, noWait(), func(context.Context) error {
		operation := l.ref()
		operation.Value = value
		return l.send(ctx, "Proclaim", operation, nil)
	})
}
