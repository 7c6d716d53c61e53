package lockstepgrpc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// A larger request is a call of its own: in a pipe it would hold up the others, or end them if the node refused its size.
const maxPipedBytes = 64 << 10

var errNotPiped = errors.New("no pipe can carry this request")

// pipe is a stream that carries the requests of many callers. Sending can block, so a goroutine does it for them: a caller
// can give up at any time, and disturbs no other.
type pipe struct {
	// ended has the reason as its cause.
	ended context.Context
	end   context.CancelCauseFunc
}

// start opens the stream. Then it runs sendAll, and calls receive for one answer after another until that fails.
func (p *pipe) start(open func(context.Context) (grpc.ClientStream, error), sendAll func(grpc.ClientStream), receive func(grpc.ClientStream) error) {
	p.ended, p.end = context.WithCancelCause(context.Background())
	go func() {
		stream, err := open(p.ended)
		if err != nil {
			p.end(err)
			return
		}
		go sendAll(stream)
		for err == nil {
			err = receive(stream)
		}
		// Not as a refusal, which would say of each pending request that it was not carried out.
		p.end(fmt.Errorf("the stream has ended: %v", err))
	}()
}

func (p *pipe) isOver() bool {
	return p.ended.Err() != nil
}

// submit puts a call into the pipe's outbox.
func submit[Call any](ctx context.Context, p *pipe, overdue <-chan time.Time, outbox chan<- Call, call Call) error {
	// The usual case costs far less than a choice among four.
	select {
	case outbox <- call:
		return nil
	default:
	}
	select {
	case outbox <- call:
		return nil
	case <-overdue:
		return transport.ErrOverdue
	case <-ctx.Done():
		return ctx.Err()
	case <-p.ended.Done():
		return context.Cause(p.ended)
	}
}

// await waits for the answer to a call that was submitted.
func await[Answer any](ctx context.Context, p *pipe, overdue <-chan time.Time, answered <-chan Answer) (answer Answer, err error) {
	select {
	case answer = <-answered:
		return answer, nil
	case <-overdue:
		return answer, transport.ErrOverdue
	case <-ctx.Done():
		return answer, ctx.Err()
	case <-p.ended.Done():
		// A stopping node answers what it has begun.
		if len(answered) > 0 {
			return <-answered, nil
		}
		return answer, context.Cause(p.ended)
	}
}
