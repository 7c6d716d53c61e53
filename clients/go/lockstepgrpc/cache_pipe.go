package lockstepgrpc

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/cachepb"
)

const (
	// Operations in one message. More would save little, and each may be answered with 16 MiB.
	maxMerged            = 64
	maxMergedAnswerBytes = maxMerged * (17 << 20)
	// Calls that wait for the sender. Further ones wait for room.
	maxQueued = 4 * maxMerged
	// By how much of the time since a reading two clocks may differ: one part of so many, ten times what quartz does.
	drift = 1000
	// After so long without an answer, the allowance for drift would begin to shorten the time of a write.
	longestSilence = 2 * time.Minute
)

var (
	errSilent    = errors.New("the stream was silent for too long")
	errMiscounts = errors.New("the node's results do not match the operations")
)

// cachePipe is the stream ExecuteStream. Calls that are there at once share a message, and a lone call waits for nobody.
//
// Each message says when it was sent, by the node's clock, and errs on the early side. So a node that was frozen drops a
// write whose caller has given up, instead of letting it undo a later one.
type cachePipe struct {
	pipe
	outbox chan *cacheCall
	// callers counts those that wait.
	callers atomic.Int64
	// clock is nil until the stream is open.
	clock atomic.Pointer[reading]

	mu     sync.Mutex
	lastID uint64
	// pending has the calls of each message by its id, with nil in place of those that were answered. The node bounds them.
	pending map[uint64][]*cacheCall
}

// cacheCall is an operation, and the place for its answer.
type cacheCall struct {
	namespace string
	operation *cachepb.Operation
	deadline  time.Time
	// isClaimed is set by whoever comes first: the sender, or the caller when it gives up.
	isClaimed atomic.Bool
	// answered gets one value.
	answered chan cacheAnswer
}

// cacheAnswer has a result, or the refusal of the whole message.
type cacheAnswer struct {
	result  *cachepb.OperationResult
	refusal *cachepb.Failure
}

// reading is the node's time, counted from the stream's opening, and when it was heard.
type reading struct {
	said  time.Duration
	heard time.Time
}

func (c *connection) cachePipe() *cachePipe {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cache != nil {
		if clock := c.cache.clock.Load(); clock != nil && time.Since(clock.heard) > longestSilence {
			c.cache.end(errSilent)
		}
		if !c.cache.isOver() {
			return c.cache
		}
	}
	p := &cachePipe{outbox: make(chan *cacheCall, maxQueued), pending: map[uint64][]*cacheCall{}}
	p.start(func(ctx context.Context) (grpc.ClientStream, error) {
		stream, err := c.openPipe(ctx, "/lockstep.cache.v1.CacheService/ExecuteStream", grpc.MaxCallRecvMsgSize(maxMergedAnswerBytes))
		if err == nil {
			err = awaitAcceptance(stream, &cachepb.ExecuteStreamResponse{})
		}
		p.clock.Store(&reading{0, time.Now()})
		return stream, err
	}, p.sendAll, p.receive)
	c.cache = p
	return p
}

func (p *cachePipe) execute(ctx context.Context, attempt *transport.Piped, asked *transport.CacheCall) (*cachepb.OperationResult, error) {
	call := &cacheCall{namespace: asked.Namespace, operation: operationOf(&asked.Operation), deadline: asked.Deadline}
	if proto.Size(call.operation) > maxPipedBytes {
		return nil, errNotPiped
	}
	call.answered = make(chan cacheAnswer, 1)
	p.callers.Add(1)
	defer p.callers.Add(-1)
	if err := submit(ctx, &p.pipe, attempt.Overdue, p.outbox, call); err != nil {
		return nil, err
	}
	answer, err := await(ctx, &p.pipe, attempt.Overdue, call.answered)
	attempt.IsSent = call.isClaimed.Swap(true)
	if answer.refusal != nil {
		return nil, refusalFrom(answer.refusal)
	}
	return answer.result, err
}

func (p *cachePipe) sendAll(stream grpc.ClientStream) {
	for {
		var calls []*cacheCall
		select {
		case first := <-p.outbox:
			if p.callers.Load() > 1 {
				// Those that one answer has woken are about to call again.
				runtime.Gosched()
			}
			calls = append(make([]*cacheCall, 0, 1+len(p.outbox)), first)
		case <-p.ended.Done():
			return
		}
		for len(calls) < maxMerged && len(p.outbox) > 0 {
			calls = append(calls, <-p.outbox)
		}
		calls = slices.DeleteFunc(calls, func(call *cacheCall) bool { return call.isClaimed.Swap(true) })
		for len(calls) > 0 {
			var alike []*cacheCall
			alike, calls = splitAlike(calls)
			// If the stream has ended, receiving says why.
			_ = stream.SendMsg(p.begin(alike))
		}
	}
}

// splitAlike parts the calls that can share a message with the first from the others. Reads and writes need different rights.
func splitAlike(calls []*cacheCall) (alike, others []*cacheCall) {
	namespace, isRead := calls[0].namespace, calls[0].operation.Identity == nil
	alike = calls[:0]
	for _, call := range calls {
		if call.namespace == namespace && (call.operation.Identity == nil) == isRead {
			alike = append(alike, call)
		} else {
			others = append(others, call)
		}
	}
	return alike, others
}

// begin returns the message of these calls, and awaits its answer from now on.
func (p *cachePipe) begin(calls []*cacheCall) *cachepb.ExecuteStreamRequest {
	clock, now := p.clock.Load(), time.Now()
	execute := &cachepb.ExecuteRequest{Namespace: calls[0].namespace, Operations: make([]*cachepb.Operation, len(calls))}
	for at, call := range calls {
		if execute.Operations[at] = call.operation; call.operation.Identity != nil {
			// 0 would stand for the longest.
			call.operation.Identity.PatienceMs = uint64(max(call.deadline.Sub(now).Milliseconds(), 1))
		}
	}
	passed := now.Sub(clock.heard)
	sent := uint64((clock.said + passed - passed/drift).Milliseconds())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastID++
	p.pending[p.lastID] = calls
	return &cachepb.ExecuteStreamRequest{RequestId: p.lastID, Execute: execute, SentMs: &sent, AllowParts: true}
}

func (p *cachePipe) receive(stream grpc.ClientStream) error {
	answer := &cachepb.ExecuteStreamResponse{}
	if err := stream.RecvMsg(answer); err != nil {
		return err
	}
	p.clock.Store(&reading{time.Duration(answer.NowMs) * time.Millisecond, time.Now()})
	p.mu.Lock()
	defer p.mu.Unlock()
	calls := p.pending[answer.RequestId]
	for at, result := range answer.GetExecuted().GetResults() {
		place := uint(at)
		if at < len(answer.Indexes) {
			place = uint(answer.Indexes[at])
		}
		if place >= uint(len(calls)) || calls[place] == nil {
			return errMiscounts
		}
		calls[place].answered <- cacheAnswer{result: result}
		calls[place] = nil
	}
	for _, call := range calls {
		if call != nil && answer.GetFailure() == nil {
			// Another part follows.
			return nil
		} else if call != nil {
			call.answered <- cacheAnswer{refusal: answer.GetFailure()}
		}
	}
	delete(p.pending, answer.RequestId)
	return nil
}
