package lockstep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// Bytes of a producer's unconfirmed messages: several full requests, so that the next one is always ready.
	maxOutboxBytes = 16 << 20
	// How long Close tries to free the producer's place. If that fails, the partitions free it once they need it.
	farewellLimit = 2 * time.Second
)

var errProducerClosed = fmt.Errorf("lockstep: the producer is %w", ErrClosed)

// Producer sends messages to one queue or topic. It stores each once, however often it has to send it, and keeps the
// order of each key. It tries a message for a minute; when that is over, it also fails the later ones of that key.
//
// One request is under way at a time, and the next one fills meanwhile: batches grow with the load, and a lone message
// waits for nobody.
type Producer struct {
	client  *Client
	service string
	to      destination
	// aborted ends when Close has waited in vain.
	aborted context.Context
	abort   context.CancelCauseFunc

	mu     sync.Mutex
	outbox outbox
	// roomMade, if somebody waits for room, is closed after the next answer.
	roomMade  chan struct{}
	isSending bool
	isClosed  bool
}

// Published says where a message is stored. For a topic, both numbers are 0.
type Published struct {
	Partition int
	Sequence  uint64 `json:"sequence,string"`
	// Duplicate says that an earlier attempt, or a message of the same ID, was stored before. The numbers may then be 0.
	Duplicate bool
}

// Confirmation is the outcome of Producer.Send.
type Confirmation struct {
	done      chan struct{}
	published Published
	err       error
}

// Wait returns once a majority has the message on disk, or the producer has given it up.
func (c *Confirmation) Wait(ctx context.Context) (Published, error) {
	select {
	case <-c.done:
		return c.published, c.err
	case <-ctx.Done():
		return Published{}, ctx.Err()
	}
}

func newProducer(client *Client, service string, to destination) *Producer {
	p := &Producer{client: client, service: service, to: to}
	p.aborted, p.abort = context.WithCancelCause(context.Background())
	p.outbox.renumber()
	return p
}

// Publish sends a message, and returns once a majority has it on disk. If ctx ends first, the message may still be sent.
func (p *Producer) Publish(ctx context.Context, message Message) (Published, error) {
	confirmation, err := p.put(ctx, message, true)
	if err != nil {
		return Published{}, err
	}
	return confirmation.Wait(ctx)
}

// Send is Publish without the wait. It blocks only while 16 MiB are unconfirmed. Learn the outcome from the
// Confirmation, or from Flush or Close.
func (p *Producer) Send(ctx context.Context, message Message) (*Confirmation, error) {
	return p.put(ctx, message, false)
}

func (p *Producer) put(ctx context.Context, message Message, isAwaited bool) (_ *Confirmation, err error) {
	tracer := p.client.gateway.config.Tracer
	traced, endSpan := tracer.StartSend(ctx, p.to.Queue+p.to.Topic)
	defer func() {
		// Otherwise the outbox ends it.
		if err != nil {
			endSpan(err)
		}
	}()
	sealed, size, err := message.withTraceparent(tracer.Traceparent(traced)).seal()
	if err != nil {
		return nil, err
	}
	m := &outgoing{message: sealed, size: size, isAwaited: isAwaited, endSpan: endSpan}
	m.confirmation = &Confirmation{done: make(chan struct{})}
	for ctx.Err() == nil {
		roomMade, err := p.offer(m)
		if err != nil {
			return nil, err
		} else if roomMade == nil {
			return m.confirmation, nil
		}
		select {
		case <-roomMade:
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// offer puts a message into the outbox, or returns what to wait for if that is full.
func (p *Producer) offer(m *outgoing) (roomMade <-chan struct{}, err error) {
	if err := p.client.check(p.to.Queue, p.to.Topic); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.isClosed:
		return nil, errProducerClosed
	case p.outbox.bytes >= maxOutboxBytes:
		if p.roomMade == nil {
			p.roomMade = make(chan struct{})
		}
		return p.roomMade, nil
	case !p.isSending:
		if err := p.client.background.start(p.sendAll); err != nil {
			return nil, err
		}
		p.isSending = true
	}
	m.began = time.Now()
	p.outbox.put(m)
	return nil, nil
}

// Flush waits until all earlier messages are stored or given up. It returns the first failure of a message from Send
// since the last Flush.
func (p *Producer) Flush(ctx context.Context) error {
	p.mu.Lock()
	pending := slices.Clone(p.outbox.pending)
	p.mu.Unlock()
	for _, m := range pending {
		select {
		case <-m.confirmation.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	failure := p.outbox.failure
	p.outbox.failure = nil
	return failure
}

// Close takes no more messages, flushes, and frees the producer's place: a partition remembers 4,096 producers. It works
// with a context that is already cancelled, as after a signal. Once ctx has ended, the messages have half the
// RequestTimeout, or until its deadline; then they fail with ErrClosed.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	p.isClosed = true
	p.mu.Unlock()
	limited, cancel := withGrace(ctx, p.client.gateway.config.RequestTimeout/2)
	defer cancel()
	defer context.AfterFunc(limited, func() { p.abort(errProducerClosed) })()
	err := p.Flush(context.WithoutCancel(ctx))
	p.sayFarewell(limited)
	return err
}

// sayFarewell frees the producer's place, unless it has none, or a stray request still needs it to be recognized.
func (p *Producer) sayFarewell(ctx context.Context) {
	p.mu.Lock()
	ref, hasPlace := producerRef{p.to, p.outbox.producer}, p.outbox.lastNumber > 0 && !p.outbox.hasStray
	p.outbox.renumber()
	p.mu.Unlock()
	if hasPlace && p.client.background.err() == nil {
		limited, cancel := context.WithTimeout(ctx, farewellLimit)
		defer cancel()
		_ = p.client.gateway.request(limited, call{method: p.service + "CloseProducer", request: fixed(ref)})
	}
}

// sendAll sends until the outbox is empty.
func (p *Producer) sendAll() {
	ctx, cancel := context.WithCancelCause(p.aborted)
	defer cancel(nil)
	defer context.AfterFunc(p.client.background.aborted, func() { cancel(errClientClosed) })()
	for failures := 0; ; {
		if cause := context.Cause(ctx); cause != nil {
			p.abandon(cause)
		}
		request, ok := p.nextRequest()
		if !ok {
			return
		}
		if again := p.send(ctx, request); again == nil {
			failures = 0
		} else {
			failures++
			sleep(ctx, pauseAfter(failures, again))
		}
	}
}

// abandon gives up all messages. It logs that, because Client.Close returns no error.
func (p *Producer) abandon(cause error) {
	p.mu.Lock()
	count := len(p.outbox.pending)
	p.outbox.abandon(cause)
	p.mu.Unlock()
	if count > 0 {
		p.client.gateway.config.Logf("%v, and %d messages to %q are not confirmed", cause, count, p.to.Queue+p.to.Topic)
	}
}

// nextRequest reports false if nothing is left to send. The next message then needs a new goroutine.
func (p *Producer) nextRequest() (publishRequest, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outbox.expire(time.Now())
	if p.roomMade != nil {
		close(p.roomMade)
		p.roomMade = nil
	}
	if p.isSending = len(p.outbox.pending) > 0; !p.isSending {
		return publishRequest{}, false
	}
	return p.outbox.request(p.to), true
}

// send makes one request, and returns why some of its messages have to be sent again, or nil.
func (p *Producer) send(ctx context.Context, request publishRequest) (again error) {
	var answer struct{ Results []publishResult }
	var isInDoubt bool
	g := p.client.gateway
	from := g.node()
	limited, cancel := context.WithTimeout(ctx, g.config.RequestTimeout)
	defer cancel()
	// Unlike request, repeat says whether an attempt was sent when ctx ends.
	err := g.repeat(limited, call{
		method: p.service + "Publish", request: fixed(request), answer: &answer, expires: true, isRepeat: &isInDoubt,
	})
	if err == nil {
		err = checkCount(len(answer.Results), len(request.Messages))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	again = p.outbox.answered(len(request.Messages), answer.Results, err, isInDoubt || errors.Is(err, ErrUnknownOutcome))
	if err == nil {
		g.avoid(from, again)
	}
	return again
}
