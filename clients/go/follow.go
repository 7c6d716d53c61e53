package lockstep

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

var errNoStreams = &Error{Code: "unimplemented", Reason: "NOT_OFFERED",
	Message: "the HTTP gateway has no watches: make the Config with the module lockstepgrpc"}

// errStopped says that the caller has left its loop over a watch.
var errStopped = errors.New("stopped")

// follow passes the answers of a stream to hear, and goes on at the next node whenever the stream breaks. request says
// where. It returns an error of hear, a final refusal, or why ctx or the client has ended.
func follow[T any](ctx context.Context, c *Client, method string, request func() any, hear func(*T) error) error {
	g := c.gateway
	if g.links == nil {
		return errNoStreams
	}
	following, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.background.closing, cancel)()
	for failures := 1; following.Err() == nil; failures++ {
		from := g.node()
		next, end, err := g.openStream(following, from, method, request())
		for err == nil {
			var body []byte
			var answer T
			if body, err = next(); err != nil {
				break
			} else if err = decode(body, &answer); err != nil {
				break
			}
			failures = 1
			g.succeeded()
			if err := hear(&answer); err != nil {
				end()
				return err
			}
		}
		end()
		if refusal, ok := errors.AsType[*Error](linkError(err)); ok && !g.isRetried(refusal, call{}) {
			return refusal
		} else if following.Err() != nil {
			break
		}
		if failures == attemptsPerTimeout*len(g.urls) {
			g.outage.begin(err)
			g.outage.end()
		}
		g.leave(from)
		sleep(following, pauseAfter(failures, linkError(err)))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errClientClosed
}

// openStream asks one node for a stream, which ends when the client leaves that node. Call end even after an error.
func (g *gateway) openStream(ctx context.Context, from *node, method string, message any) (next func() ([]byte, error), end func(), err error) {
	ctx, end = context.WithCancel(ctx)
	go func() {
		select {
		case <-from.left:
			end()
		case <-ctx.Done():
		}
	}()
	request, err := g.newRequest(ctx, call{method: method}, message, new(atomic.Bool))
	if err != nil {
		return nil, end, err
	}
	defer time.AfterFunc(g.patience(), func() { g.suspect(from.index, g.patience()); end() }).Stop()
	next, err = g.links[from.index].Stream(ctx, request)
	return next, end, err
}
