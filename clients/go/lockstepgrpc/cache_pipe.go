package lockstepgrpc

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/cachepb"
)

const (
	// By how much of the time since a reading two clocks may differ: one part of so many, ten times what quartz does.
	drift = 1000
	// After so long without an answer, the allowance for drift would begin to shorten the time of a write.
	longestSilence = 2 * time.Minute
)

var errSilent = errors.New("the stream was silent for too long")

// cachePipe is the stream ExecuteStream.
//
// Each request says when it was sent, by the node's clock, and errs on the early side. So a node that was frozen drops a
// write whose caller has given up, instead of letting it undo a later one.
type cachePipe struct {
	pipe[*cachepb.ExecuteStreamResponse]
	lastID atomic.Uint64
	// clock is nil until the stream is open.
	clock atomic.Pointer[reading]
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
	p := &cachePipe{}
	p.start(func(ctx context.Context) (grpc.ClientStream, error) {
		stream, err := c.openPipe(ctx, "/lockstep.cache.v1.CacheService/ExecuteStream")
		if err == nil {
			err = awaitAcceptance(stream, &cachepb.ExecuteStreamResponse{})
		}
		p.clock.Store(&reading{0, time.Now()})
		return stream, err
	}, p.receive)
	c.cache = p
	return p
}

func (p *cachePipe) receive(stream grpc.ClientStream) error {
	answer := &cachepb.ExecuteStreamResponse{}
	if err := stream.RecvMsg(answer); err != nil {
		return err
	}
	p.clock.Store(&reading{time.Duration(answer.NowMs) * time.Millisecond, time.Now()})
	p.deliver(answer.RequestId, answer)
	return nil
}

// nowMillis returns the node's time, or an earlier one.
func (p *cachePipe) nowMillis() uint64 {
	clock := p.clock.Load()
	if clock == nil {
		return 0
	}
	passed := time.Since(clock.heard)
	return uint64((clock.said + passed - passed/drift).Milliseconds())
}

func (p *cachePipe) execute(ctx context.Context, execute *cachepb.ExecuteRequest, request *transport.Request) (proto.Message, error) {
	message := &cachepb.ExecuteStreamRequest{RequestId: p.lastID.Add(1), Execute: execute, SentMs: new(p.nowMillis())}
	answer, err := p.ask(ctx, message.RequestId, message, request.IsSent)
	if err != nil {
		return nil, err
	} else if failure := answer.GetFailure(); failure != nil {
		return nil, refusalFrom(failure)
	}
	return &cachepb.ExecuteResponse{Results: answer.GetExecuted().GetResults()}, nil
}
