package lockstepgrpc

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// link keeps a connection to one endpoint.
type link struct {
	address   string
	security  credentials.TransportCredentials
	hasWorked atomic.Bool

	mu sync.Mutex
	// current is nil until a request needs it.
	current *connection
}

func (l *link) Call(ctx context.Context, request *transport.Request) ([]byte, error) {
	c, err := l.use(request.Token)
	if err != nil {
		return nil, err
	}
	defer c.users.Done()
	body, err := c.call(ctx, request)
	return body, l.explain(c, err)
}

func (l *link) Execute(ctx context.Context, attempt *transport.Piped, call *transport.CacheCall) (transport.Result, error) {
	c, err := l.use(attempt.Token)
	if err != nil {
		return transport.Result{}, err
	}
	defer c.users.Done()
	result, err := c.cachePipe().execute(ctx, attempt, call)
	return resultOf(result), l.explain(c, err)
}

func (l *link) Operate(ctx context.Context, attempt *transport.Piped, call *transport.LockCall) ([]transport.Grant, error) {
	c, err := l.use(attempt.Token)
	if err != nil {
		return nil, err
	}
	defer c.users.Done()
	pipe := c.sessionPipe(call)
	if pipe == nil {
		return nil, errNotPiped
	}
	result, err := pipe.operate(ctx, attempt, call)
	return grantsOf(result), l.explain(c, err)
}

func (l *link) Stream(ctx context.Context, request *transport.Request) (func() ([]byte, error), error) {
	c, err := l.use(request.Token)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, c.users.Done)
	next, err := c.watch(ctx, request)
	if err != nil {
		return nil, l.explain(c, err)
	}
	return func() ([]byte, error) {
		body, err := next()
		return body, l.explain(c, err)
	}, nil
}

func (l *link) Retire(age time.Duration) {
	l.retireIf(func(c *connection) bool { return time.Since(c.made) >= age })
}

// use returns the connection, which stays open until the caller has called users.Done.
func (l *link) use(token string) (_ *connection, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A stream keeps the token with which it was opened.
	if l.current != nil && l.current.token != token {
		l.retire()
	}
	if l.current == nil {
		if l.current, err = connect(l.address, l.security, token); err != nil {
			return nil, err
		}
	}
	l.current.users.Add(1)
	return l.current, nil
}

func (l *link) retireIf(condition func(*connection) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil && condition(l.current) {
		l.retire()
	}
}

func (l *link) retire() {
	go l.current.closeWhenUnused()
	l.current = nil
}

// explain turns an error of gRPC into what the client expects.
func (l *link) explain(c *connection, err error) error {
	if err == nil {
		l.hasWorked.Store(true)
		return nil
	} else if refusal := refusalOf(err); refusal != nil {
		return refusal
	}
	if c.grpc.GetState() == connectivity.TransientFailure {
		// It would refuse all calls during a pause of its own. The client decides when to try again.
		l.retireIf(func(current *connection) bool { return current == c })
	}
	if !l.hasWorked.Load() {
		return fmt.Errorf("%w: is %s a node's client port (%s), and is TLS set as there?", err, l.address, defaultPort)
	}
	return fmt.Errorf("%s: %w", l.address, err)
}
