package lockstepgrpc

import (
	"context"
	"maps"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/lockpb"
)

// Sessions with a pipe on one connection. Each takes memory at the node, so the operations of further ones are calls.
const maxSessionPipes = 256

// sessionPipe is the stream Session. The node ends it with the session.
type sessionPipe struct {
	pipe
	// outbox is read once the stream is open.
	outbox chan *sessionCall

	mu sync.Mutex
	// pending has the operations that were sent and not answered, by their serials. The node bounds them.
	pending map[uint64]*sessionCall
}

// sessionCall is an operation, and the place for its result.
type sessionCall struct {
	operation *lockpb.Operation
	// answered gets one value.
	answered chan *lockpb.OperationResult
}

// sessionPipe returns nil if there are too many.
func (c *connection) sessionPipe(call *transport.LockCall) *sessionPipe {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.sessions[call.Session]; p != nil && !p.isOver() {
		return p
	}
	maps.DeleteFunc(c.sessions, func(_ uint64, p *sessionPipe) bool { return p.isOver() })
	if len(c.sessions) >= maxSessionPipes {
		return nil
	}
	p := &sessionPipe{outbox: make(chan *sessionCall), pending: map[uint64]*sessionCall{}}
	attach := &lockpb.AttachStream{SessionId: call.Session, SessionSecret: call.Secret}
	p.start(func(ctx context.Context) (grpc.ClientStream, error) {
		stream, err := c.openPipe(ctx, "/lockstep.lock.v1.LockService/Session")
		if err != nil {
			return nil, err
		}
		// If the node has ended the stream, receiving says why.
		_ = stream.SendMsg(&lockpb.SessionRequest{Request: &lockpb.SessionRequest_Attach{Attach: attach}})
		return stream, p.receive(stream)
	}, p.sendAll, p.receive)
	c.sessions[attach.SessionId] = p
	return p
}

func (p *sessionPipe) sendAll(stream grpc.ClientStream) {
	for {
		select {
		case call := <-p.outbox:
			p.mu.Lock()
			p.pending[call.operation.Serial] = call
			p.mu.Unlock()
			// If the stream has ended, receiving says why.
			_ = stream.SendMsg(&lockpb.SessionRequest{Request: &lockpb.SessionRequest_Operation{Operation: call.operation}})
		case <-p.ended.Done():
			return
		}
	}
}

func (p *sessionPipe) receive(stream grpc.ClientStream) error {
	answer := &lockpb.SessionResponse{}
	if err := stream.RecvMsg(answer); err != nil {
		return err
	} else if result := answer.GetResult(); result != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		if call := p.pending[result.Serial]; call != nil {
			delete(p.pending, result.Serial)
			call.answered <- result
		}
	} else if ended := answer.GetEnded(); ended != nil {
		// This holds for all its operations.
		refusal := &transport.Refusal{Code: uint(codes.FailedPrecondition), Reason: ended.Reason, Message: ended.Message}
		p.end(refusal)
		return refusal
	}
	return nil
}

func (p *sessionPipe) operate(ctx context.Context, attempt *transport.Piped, asked *transport.LockCall) (*lockpb.OperationResult, error) {
	operation, isExact := lockOperationOf(asked)
	if !isExact || proto.Size(operation) > maxPipedBytes {
		return nil, errNotPiped
	}
	call := &sessionCall{operation, make(chan *lockpb.OperationResult, 1)}
	if err := submit(ctx, &p.pipe, attempt.Overdue, p.outbox, call); err != nil {
		return nil, err
	}
	attempt.IsSent = true
	result, err := await(ctx, &p.pipe, attempt.Overdue, call.answered)
	if failure := result.GetError(); failure != nil {
		return nil, refusalFrom(failure)
	}
	return result, err
}
