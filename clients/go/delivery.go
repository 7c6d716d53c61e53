package lockstep

import (
	"cmp"
	"context"
	"strings"
	"time"
)

// How much of an error's text a message keeps.
const maxErrorBytes = 1024

// Delivery is a message that a consumer has. Its lease is extended until you settle it with Ack, Nack or Reject, or close
// the consumer, but only until shortly before the queue's AttemptTimeout. The attempt has then failed.
//
// These calls return once a majority has the verdict on disk. They work with a context that is already cancelled, as
// after a signal, and go on in the background if no node answers in time. ErrLeaseLost says that the message may be
// delivered again.
type Delivery struct {
	Message
	Partition int
	// Sequence is its place in the partition.
	Sequence uint64
	// Attempts counts the failed ones before this one.
	Attempts int
	// Age is the time between its publish and this delivery.
	Age time.Duration
	// Origin is set if it was given up in another queue, or redriven.
	Origin *Origin

	lease *lease
}

// Origin says where a message was given up, and why.
type Origin struct {
	Queue     string
	Partition int
	Sequence  uint64 `json:"sequence,string"`
	// Reason is MAX_DELIVERIES, REJECTED or REDRIVEN.
	Reason   string
	Attempts int
	// LastError is what a consumer said there.
	LastError string `json:"error"`
}

// Ack says that the job is done, and deletes the message.
func (d *Delivery) Ack(ctx context.Context) error {
	return d.settle(ctx, settlement{Ack: &struct{}{}})
}

// AckWithFollowUp is Ack, and publishes a message to a queue in the same step: both or neither, and so exactly once,
// however often this message is delivered. It needs the right `queue publish` there. If the cluster refuses the follow-up,
// this attempt has failed with that error.
func (d *Delivery) AckWithFollowUp(ctx context.Context, queue string, message Message) error {
	tracer := d.lease.consumer.gateway.config.Tracer
	sealed, size, err := message.withTraceparent(tracer.Traceparent(ctx)).seal()
	if err = cmp.Or(err, checkText(queue)); err != nil {
		return err
	}
	return d.settle(ctx, settlement{FollowUp: &followUp{Queue: queue, Message: sealed, size: size + longestEscape*len(queue)}})
}

// Nack says that this attempt failed. The message comes again after the queue's backoff, or becomes a dead letter. By
// default that is about 1 s, 2 s, 4 s and so on, up to a minute. It keeps the text of cause, which may be nil.
func (d *Delivery) Nack(ctx context.Context, cause error) error {
	return d.settle(ctx, backOff(errorText(cause)))
}

// NackAfter is Nack with a delay of your own, of up to a year. With 0, a MinBackoff or MaxBackoff of the queue applies.
func (d *Delivery) NackAfter(ctx context.Context, delay time.Duration, cause error) error {
	return d.settle(ctx, settlement{Nack: &failedTry{Delay: clamp(delay, 0, longestDelay), Error: errorText(cause)}})
}

// Reject says that no attempt can succeed, and makes the message a dead letter. It keeps the text of cause.
func (d *Delivery) Reject(ctx context.Context, cause error) error {
	return d.settle(ctx, settlement{Reject: &failedTry{Error: errorText(cause)}})
}

// Extend extends the lease now, and so confirms with the cluster that it is held. The consumer keeps it without this.
func (d *Delivery) Extend(ctx context.Context) error {
	return d.lease.extend(ctx)
}

// Err returns nil while the message is leased and not settled, and then ErrLeaseLost. It reads the clock, so it is right
// even just after a pause of the process.
func (d *Delivery) Err() error {
	return d.lease.err()
}

// Context returns a child of parent that is also cancelled when the lease is lost, with ErrLeaseLost as its cause.
// Settling the message does not cancel it. If the queue has an AttemptTimeout, the end of the attempt is its deadline.
func (d *Delivery) Context(parent context.Context) (context.Context, context.CancelFunc) {
	limit, endLimit := d.lease.limit, func() {}
	if limit != nil {
		parent, endLimit = context.WithDeadlineCause(parent, limit.deadline, errAttemptTimedOut)
	}
	ctx, cancel := context.WithCancelCause(parent)
	onLoss := func() {
		// From then on, the error is to be DeadlineExceeded.
		if limit == nil || time.Now().Before(limit.deadline) {
			cancel(context.Cause(d.lease.lost))
		}
	}
	if d.Err() != nil && d.lease.lost.Err() != nil {
		onLoss()
	}
	stop := context.AfterFunc(d.lease.lost, onLoss)
	return ctx, func() { stop(); cancel(nil); endLimit() }
}

func (d *Delivery) settle(ctx context.Context, verdict settlement) error {
	if err := d.lease.decide(verdict); err != nil {
		return err
	}
	limited, cancel := cleanupContext(ctx, d.lease.consumer.gateway.config.RequestTimeout)
	defer cancel()
	select {
	case <-d.lease.told:
		return d.lease.outcome
	case <-limited.Done():
		return orCancelled(ctx, inDoubt(ErrUnreachable))
	}
}

// giveBack has the message delivered again at once, unless it was settled. That counts as no attempt.
func (d *Delivery) giveBack() {
	_ = d.lease.decide(settlement{GiveBack: &struct{}{}})
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "?")
}
