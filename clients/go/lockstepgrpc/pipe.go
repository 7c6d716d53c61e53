package lockstepgrpc

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// pipe is a stream that carries the requests of many callers. Requests that are there at once share a packet, but each has a
// message and an answer of its own. A caller that gives up disturbs no other.
type pipe[Answer any] struct {
	// ended has the reason as its cause.
	ended context.Context
	end   context.CancelCauseFunc
	// outbox is read once the stream is open. Sending can block, so callers do not send themselves.
	outbox chan *exchange[Answer]

	mu sync.Mutex
	// pending has the requests that were sent and not answered, by their ids. The node bounds them.
	pending map[uint64]*exchange[Answer]
}

// exchange is a request, and the place for its answer.
type exchange[Answer any] struct {
	id      uint64
	request proto.Message
	// answered gets one value.
	answered chan Answer
}

// start opens the stream, and then calls receive for one answer after another, until that fails.
func (p *pipe[Answer]) start(open func(context.Context) (grpc.ClientStream, error), receive func(grpc.ClientStream) error) {
	p.ended, p.end = context.WithCancelCause(context.Background())
	p.outbox, p.pending = make(chan *exchange[Answer]), map[uint64]*exchange[Answer]{}
	go func() {
		stream, err := open(p.ended)
		if err != nil {
			p.end(err)
			return
		}
		go p.sendAll(stream)
		for err == nil {
			err = receive(stream)
		}
		// Not as a refusal, which would say of each pending request that it was not carried out.
		p.end(fmt.Errorf("the stream has ended: %v", err))
	}()
}

func (p *pipe[Answer]) isOver() bool {
	return p.ended.Err() != nil
}

func (p *pipe[Answer]) sendAll(stream grpc.ClientStream) {
	for {
		select {
		case x := <-p.outbox:
			p.mu.Lock()
			_, isRepeat := p.pending[x.id]
			p.pending[x.id] = x
			p.mu.Unlock()
			// A repeat takes over the answer that is still due: the node would keep both copies for as long as a wait lasts.
			if !isRepeat {
				// If the stream has ended, receiving says why.
				_ = stream.SendMsg(x.request)
			}
		case <-p.ended.Done():
			return
		}
	}
}

// ask sends a request, and waits for the answer with its id.
func (p *pipe[Answer]) ask(ctx context.Context, id uint64, request proto.Message, isSent *atomic.Bool) (answer Answer, err error) {
	x := &exchange[Answer]{id: id, request: request, answered: make(chan Answer, 1)}
	for outbox := p.outbox; ; outbox = nil {
		select {
		case outbox <- x:
			isSent.Store(true)
		case answer = <-x.answered:
			return answer, nil
		case <-ctx.Done():
			return answer, ctx.Err()
		case <-p.ended.Done():
			// A stopping node answers what it has begun.
			if len(x.answered) > 0 {
				return <-x.answered, nil
			}
			return answer, context.Cause(p.ended)
		}
	}
}

// deliver passes an answer to whoever has asked for it last.
func (p *pipe[Answer]) deliver(id uint64, answer Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if x := p.pending[id]; x != nil {
		delete(p.pending, id)
		x.answered <- answer
	}
}
