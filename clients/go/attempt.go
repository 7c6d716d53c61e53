package lockstep

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// attempt is one request to one node.
type attempt struct {
	// from is the client's node when it began, and index the endpoint that it went to.
	from   *node
	index  int
	began  time.Time
	sent   instant
	cancel context.CancelFunc
	// isSent is false as long as no node can know of it.
	isSent atomic.Bool

	// These are set when it has ended.
	body []byte
	err  error
}

// send asks one node once, and keeps the body of an answer that is no refusal.
func (g *gateway) send(ctx context.Context, a *attempt, c call, message any) error {
	request, err := g.newRequest(ctx, c, message, &a.isSent)
	if err != nil {
		return err
	}
	if g.links == nil {
		a.body, err = g.post(ctx, g.urls[a.index], c, request)
	} else {
		a.body, err = g.callLink(ctx, g.links[a.index], c, request)
	}
	if refusal, ok := errors.AsType[*Error](err); ok {
		g.clock.hear(refusal.Metadata["clock"])
	}
	return err
}

func (g *gateway) newRequest(ctx context.Context, c call, message any, isSent *atomic.Bool) (_ *transport.Request, err error) {
	request := &transport.Request{Method: c.method, ID: c.requestID, Traceparent: g.config.Tracer.Traceparent(ctx), IsSent: isSent}
	if request.Token, err = g.config.token(); err != nil {
		return nil, err
	}
	if c.requestID != "" || c.expires {
		end, _ := ctx.Deadline()
		request.Deadline = g.clock.deadline(time.Until(end))
	}
	request.Body, err = encode(message)
	return request, err
}

// errStillWaiting is what the gateway answers at the end of a long poll.
var errStillWaiting = &Error{Code: "deadline_exceeded", Reason: "NO_ANSWER", Message: "the wait goes on"}

// callLink makes a request over Config.Transport.
func (g *gateway) callLink(ctx context.Context, link transport.Link, c call, request *transport.Request) ([]byte, error) {
	if c.waits {
		// Not a deadline, which the node would hear of and answer as a failure.
		poll, end := context.WithCancelCause(ctx)
		defer end(nil)
		defer time.AfterFunc(g.longPoll, func() { end(errStillWaiting) }).Stop()
		ctx = poll
	}
	body, err := link.Call(ctx, request)
	if err != nil && context.Cause(ctx) == errStillWaiting {
		return nil, errStillWaiting
	}
	return body, linkError(err)
}

// linkError makes an *Error of a transport's refusal.
func linkError(err error) error {
	if refusal, ok := errors.AsType[*transport.Refusal](err); ok {
		return errorOf(refusal)
	}
	return err
}

func (a *attempt) decode(url string, answer any) error {
	if answer == nil {
		answer = &struct{}{}
	}
	if err := decode(a.body, answer); err != nil {
		return fmt.Errorf("%s does not answer as a node's HTTP port does: %w", url, err)
	}
	return nil
}
