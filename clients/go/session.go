package lockstep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The lease ends this part of the TTL early, for clocks that run at different rates.
	rateMargin = 20
	// A silent node is noticed within it, however long the TTL.
	longestInterval = 10 * time.Second
	// Bounds of the wait for a keep-alive before the next node is asked too. With less, a pause of the scheduler would
	// look like a dead node.
	leastPatience, mostPatience = 500 * time.Millisecond, 5 * time.Second
	// Timers stop while the machine is suspended, so the clock is read at least this often.
	clockInterval = 250 * time.Millisecond
	// What the cluster takes as labels.
	maxLabels, maxLabelBytes = 16, 256
)

// SessionID identifies a session.
type SessionID uint64

// String returns it as lockstepctl shows it.
func (id SessionID) String() string {
	return fmt.Sprintf("%016x", uint64(id))
}

// SessionOptions are the options of a new session.
type SessionOptions struct {
	// TTL is how long the session survives without contact to its client: 1 s to 1 h; 0 means 10 s.
	TTL time.Duration
	// Labels are shown by `lockstepctl session ls`. "host" and "process" are added where they are missing.
	Labels map[string]string
	// Priority decides deadlocks: the wait with the lowest one fails.
	Priority int32
}

// Session is a lease that holds locks. It keeps itself alive until it is closed, and survives dying nodes.
//
// It counts as alive until a TTL, less a twentieth, after its last confirmed keep-alive was sent. The cluster counts
// from when that arrived, so the client learns of a lost session before anybody else can get its locks.
type Session struct {
	gateway   *gateway
	ref       sessionRef
	serials   serials
	admission *admission
	isClosed  atomic.Bool
	owners    owners
	// ctx ends with the session.
	ctx    context.Context
	cancel context.CancelFunc

	mu        sync.Mutex
	ttl       time.Duration
	confirmed instant
	loss      error
	// failure is why the last keep-alive failed, if it did.
	failure error
}

// sessionRef names a session in requests, and proves the right to use it.
type sessionRef struct {
	ID     SessionID `json:"sessionId,string"`
	Secret []byte    `json:"sessionSecret,omitempty"`
}

// NewSession opens a session. ctx limits only this call.
func (c *Client) NewSession(ctx context.Context, options SessionOptions) (*Session, error) {
	if options.TTL < 0 {
		return nil, errors.New("lockstep: a session's TTL must not be negative")
	}
	body := map[string]any{"ttlMs": millis(options.TTL), "labels": withOrigin(options.Labels), "priority": options.Priority}
	var sent instant
	var opened struct {
		sessionRef
		TTL int64 `json:"ttlMs,string"`
	}
	// A repeated request may open a second session; the first then expires unused.
	err := c.gateway.request(ctx, call{method: sessionService + "OpenSession", request: fixed(body), answer: &opened, sent: &sent})
	if err != nil {
		return nil, err
	}
	s := &Session{
		gateway:   c.gateway,
		ref:       opened.sessionRef,
		admission: newAdmission(),
		ttl:       time.Duration(opened.TTL) * time.Millisecond,
		confirmed: sent,
		owners:    owners{selfWait: defaultSelfWait, byGoroutine: map[string]*owner{}},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	go s.keepAlive(s.ttl, sent)
	go s.expire()
	return s, nil
}

// ID returns the session's id.
func (s *Session) ID() SessionID {
	return s.ref.ID
}

// Done returns a channel that is closed when the session is lost or closed.
func (s *Session) Done() <-chan struct{} {
	s.remaining()
	return s.ctx.Done()
}

// Err returns nil while the session lives, and then an ErrSessionLost that says why it is over. It reads the clock, so
// it is right even just after a pause of the process.
func (s *Session) Err() error {
	_, loss := s.remaining()
	return loss
}

// Close ends the session: its holds are lost at once, and the cluster releases them. After an error that happens
// within the TTL. It works with a context that is already cancelled, as after a signal.
func (s *Session) Close(ctx context.Context) error {
	s.isClosed.Store(true)
	s.lose("it was closed")
	cleanup, cancel := cleanupContext(ctx, s.gateway.config.RequestTimeout)
	defer cancel()
	request := fixed(struct {
		sessionRef
		AtOnce bool `json:"atOnce"`
	}{s.ref, true})
	err := s.gateway.repeat(cleanup, call{method: sessionService + "CloseSession", request: request})
	if err == nil || errors.Is(err, ErrSessionLost) {
		return nil
	}
	// A deferred call drops its error.
	s.gateway.config.Logf("lockstep: session %v was not closed, and ends with its TTL: %v", s.ID(), err)
	return orCancelled(ctx, err)
}

// remaining returns what is left of the lease, and ends the session if that is nothing.
func (s *Session) remaining() (time.Duration, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := s.remainingLocked()
	return left, s.loss
}

func (s *Session) remainingLocked() time.Duration {
	left := s.ttl - s.ttl/rateMargin - s.confirmed.elapsed()
	if left <= 0 && s.failure != nil {
		s.loseLocked(fmt.Sprintf("no keep-alive was confirmed within %v (%v)", s.ttl, s.failure))
	} else if left <= 0 {
		s.loseLocked(fmt.Sprintf("no keep-alive was confirmed within %v", s.ttl))
	}
	return left
}

func (s *Session) lose(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loseLocked(why)
}

func (s *Session) loseLocked(why string) {
	if s.loss == nil {
		s.loss = fmt.Errorf("%w: %s", ErrSessionLost, why)
		s.cancel()
	}
}

// confirm counts the lease from a keep-alive that was sent then. One that is answered too late revives nothing.
func (s *Session) confirm(sent instant, ttl time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.remainingLocked() > 0 {
		s.confirmed, s.ttl, s.failure = sent, ttl, nil
	}
}

func (s *Session) expire() {
	for {
		left, loss := s.remaining()
		if loss != nil || !sleep(s.ctx, clamp(left, 0, clockInterval)) {
			break
		}
	}
	if !s.isClosed.Load() {
		s.gateway.config.Logf("%v (session %v)", s.Err(), s.ID())
	}
}

func (s *Session) keepAlive(ttl time.Duration, sent instant) {
	for sleep(s.ctx, clamp(ttl/3, 0, longestInterval)-sent.elapsed()) {
		var answer struct {
			TTL int64 `json:"ttlMs,string"`
		}
		err := s.gateway.repeat(s.ctx, call{
			method:  sessionService + "KeepAlive",
			request: fixed(s.ref),
			sent:    &sent,
			answer:  &answer,
			// Short enough to try several nodes within the TTL.
			patience:  clamp(ttl/6, leastPatience, mostPatience),
			persists:  true,
			onlyReads: true,
			onFailure: func(err error) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.failure = err
			},
		})
		if err != nil {
			s.lose(err.Error())
			return
		}
		ttl = time.Duration(answer.TTL) * time.Millisecond
		s.confirm(sent, ttl)
	}
}

// repeat makes a call until it has a final answer, or ctx or the session ends.
func (s *Session) repeat(ctx context.Context, c call) error {
	if loss := s.Err(); loss != nil {
		return loss
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	err := s.gateway.repeat(ctx, c)
	if errors.Is(err, ErrSessionLost) {
		s.lose(err.Error())
	}
	// The answer may have waited for this goroutine to run.
	if loss := s.Err(); loss != nil {
		return loss
	}
	return err
}

// withOrigin adds who opens the session, where the caller has not said it.
func withOrigin(labels map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, labels)
	add := func(name, value string) {
		if _, isGiven := all[name]; !isGiven && len(all) < maxLabels && value != "" && len(value) <= maxLabelBytes {
			all[name] = value
		}
	}
	host, _ := os.Hostname()
	add("host", host)
	program, _ := os.Executable()
	add("process", fmt.Sprintf("%s/%d", filepath.Base(program), os.Getpid()))
	return all
}

// millis rounds up, because 0 stands for a default on the wire.
func millis(span time.Duration) int64 {
	if span%time.Millisecond > 0 {
		return span.Milliseconds() + 1
	}
	return span.Milliseconds()
}

func clamp(span, least, most time.Duration) time.Duration {
	if span < least {
		return least
	}
	if span > most {
		return most
	}
	return span
}
