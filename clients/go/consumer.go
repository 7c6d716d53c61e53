package lockstep

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// What a partition leases to one consumer.
	maxPrefetch = 4096
	// What the cluster delivers in one answer.
	maxReceiveMessages = 1000
	// How long a node keeps a poll open. A frozen node is noticed only when its answer is overdue.
	pollWait = 5 * time.Second
	// How long an open poll may still answer after Stop. Messages in an answer that is cut off wait for their leases to
	// end; on a busy queue, an answer is nearly always on its way.
	pollGrace = 500 * time.Millisecond
)

var errConsumerClosed = fmt.Errorf("lockstep: the consumer is %w", ErrClosed)

// Consumer takes messages from a queue, and extends their leases. It waits for a cluster that does not answer, and says so
// through Config.Logf.
type Consumer struct {
	gateway  *gateway
	queue    string
	prefetch int
	// closing ends at Close. receiving ends at Stop too, and when the cluster refuses the consumer.
	closing, receiving          context.Context
	beginClosing, stopReceiving context.CancelCauseFunc
	settler                     *settler
	abort                       context.CancelCauseFunc

	// ready has the deliveries that nobody has taken yet.
	ready chan *Delivery
	// unsettled counts the leases that are held. creditReturned says that it has fallen, or that ready has more room.
	unsettled      atomic.Int64
	creditReturned chan struct{}
	leases         sync.WaitGroup
	// fetched is closed when no more messages come, and done when all goroutines have ended.
	fetched, done chan struct{}
}

// wireDelivery is a delivery in an answer.
type wireDelivery struct {
	Receipt   []byte
	Message   wireMessage
	Partition int
	Sequence  uint64 `json:"sequence,string"`
	Attempts  int
	Age       time.Duration `json:"ageMs"`
	Lease     time.Duration `json:"leaseMs"`
	Attempt   time.Duration `json:"attemptMs"`
	Origin    *Origin
}

// Consumer starts a consumer that holds up to prefetch unsettled messages, 1 to 4,096, and fetches them ahead of Receive.
// Close it. Most programs want Work instead.
func (q *Queue) Consumer(prefetch int) (*Consumer, error) {
	if prefetch < 1 || prefetch > maxPrefetch {
		return nil, invalid("a consumer holds 1 to %d messages at a time, not %d", maxPrefetch, prefetch)
	} else if err := q.client.check(q.name); err != nil {
		return nil, err
	}
	tasks := q.client.background
	c := &Consumer{gateway: q.client.gateway, queue: q.name, prefetch: prefetch}
	c.settler = &settler{gateway: c.gateway, queue: q.name}
	c.settler.ctx, c.abort = context.WithCancelCause(tasks.aborted)
	c.closing, c.beginClosing = context.WithCancelCause(tasks.closing)
	c.receiving, c.stopReceiving = context.WithCancelCause(c.closing)
	c.ready, c.creditReturned = make(chan *Delivery, prefetch), make(chan struct{}, 1)
	c.fetched, c.done = make(chan struct{}), make(chan struct{})
	if err := tasks.start(c.run); err != nil {
		return nil, err
	}
	return c, nil
}

// Receive waits for the next message. ctx limits only this wait. Any other error is final: ErrClosed after Stop or Close,
// or a refusal such as QUEUE_NOT_FOUND.
func (c *Consumer) Receive(ctx context.Context) (*Delivery, error) {
	for c.receiving.Err() == nil {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		select {
		case delivery := <-c.ready:
			if delivery.lease.begin() {
				return delivery, nil
			}
			c.wake()
		case <-c.receiving.Done():
		case <-ctx.Done():
		}
	}
	return nil, context.Cause(c.receiving)
}

// Stop ends Receive, and has the messages that nobody has taken given back. You can still settle those that you have.
func (c *Consumer) Stop() {
	c.stopReceiving(errConsumerClosed)
}

// Close stops the consumer, gives back all unsettled messages, and waits for the cluster's confirmation. It works with a
// context that is already cancelled. After an error, the messages return when their leases end.
func (c *Consumer) Close(ctx context.Context) error {
	c.beginClosing(errConsumerClosed)
	limited, cancel := cleanupContext(ctx, c.gateway.config.RequestTimeout)
	defer cancel()
	select {
	case <-c.done:
		return nil
	case <-limited.Done():
		c.abort(errConsumerClosed)
		<-c.done
		return orCancelled(ctx, inDoubt(ErrUnreachable))
	}
}

func (c *Consumer) run() {
	defer close(c.done)
	c.stopReceiving(c.fetch())
	close(c.fetched)
	// Receive may still be taking one.
	for isEmpty := false; !isEmpty; {
		select {
		case delivery := <-c.ready:
			delivery.giveBack()
		default:
			isEmpty = true
		}
	}
	c.leases.Wait()
	c.beginClosing(errConsumerClosed)
	c.abort(errConsumerClosed)
	c.settler.wait()
}

// fetch polls whenever there is room for a message. It returns nil after Stop, or the cluster's refusal.
func (c *Consumer) fetch() error {
	polls, cancel := withGrace(c.receiving, pollGrace)
	defer cancel()
	for c.receiving.Err() == nil {
		room := c.prefetch - max(int(c.unsettled.Load()), len(c.ready))
		if room == 0 {
			select {
			case <-c.creditReturned:
			case <-c.receiving.Done():
			}
			continue
		}
		var answer struct{ Deliveries []wireDelivery }
		request := fixed(map[string]any{"queue": c.queue, "maxMessages": min(room, maxReceiveMessages), "waitMs": pollWait})
		err := c.gateway.repeat(polls, call{
			method: queueService + "Receive", request: request, answer: &answer,
			patience: pollWait + c.gateway.patience(), onlyReads: true,
		})
		if err != nil && !mayPass(err) {
			return err
		} else if err != nil {
			sleep(c.receiving, pauseAfter(1, err))
		}
		for _, arrived := range answer.Deliveries[:min(room, len(answer.Deliveries))] {
			c.take(arrived)
		}
	}
	return nil
}

// take starts the lease of a message that has arrived. There must be room for it.
func (c *Consumer) take(w wireDelivery) {
	delivery := &Delivery{
		Message: w.Message.Message, Partition: w.Partition, Sequence: w.Sequence, Attempts: w.Attempts, Age: w.Age,
		Origin: w.Origin, lease: newLease(c, w.Receipt, w.Lease, newAttemptLimit(w.Attempt)),
	}
	c.unsettled.Add(1)
	c.leases.Go(delivery.lease.keep)
	if w.Message.isDamaged() {
		const words = "its data does not match its checksum"
		c.gateway.config.Logf("lockstep: message %d/%d of %q is tried again: %s", w.Partition, w.Sequence, c.queue, words)
		_ = delivery.lease.decide(backOff(words))
		return
	}
	c.ready <- delivery
}

// returnCredit makes room for another message, when a lease has ended.
func (c *Consumer) returnCredit() {
	c.unsettled.Add(-1)
	c.wake()
}

func (c *Consumer) wake() {
	select {
	case c.creditReturned <- struct{}{}:
	default:
	}
}
