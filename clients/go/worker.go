package lockstep

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

var errGoexit = errors.New("the handler called runtime.Goexit")

// Handler does the job of one message. It may settle the message itself. Otherwise nil acknowledges it, and an error or
// a panic is logged and has it tried again, as with Nack.
//
// Its context is cancelled when the lease is lost, because another worker may then get the message. In a queue with an
// AttemptTimeout it has a deadline, at which the attempt fails, whatever the handler returns later.
type Handler func(ctx context.Context, delivery *Delivery) error

// WorkOption changes how Work runs its handlers.
type WorkOption func(*worker)

// Concurrency runs up to so many handlers at a time, 1 to 4,096. The default is 1.
func Concurrency(handlers int) WorkOption {
	return func(w *worker) { w.concurrency = handlers }
}

// GracePeriod cancels the contexts of the handlers that still run so long after the worker was told to stop. If they then
// fail, their messages are given back, which counts as no attempt. By default they may take any time.
func GracePeriod(limit time.Duration) WorkOption {
	return func(w *worker) { w.grace = &limit }
}

type worker struct {
	queue       *Queue
	handler     Handler
	concurrency int
	// grace is nil for no limit.
	grace *time.Duration
}

// Work calls handler for each message, until ctx ends, the client is closed, or the cluster refuses; it returns which.
// It waits for a cluster that does not answer, and says so through Config.Logf.
//
// The end of ctx stops it gracefully: it gives back the messages that no handler has begun, and returns when the running
// handlers have finished and their messages are settled. Their contexts have the values of ctx, but do not end with it.
func (q *Queue) Work(ctx context.Context, handler Handler, options ...WorkOption) error {
	w := &worker{queue: q, handler: handler, concurrency: 1}
	for _, option := range options {
		option(w)
	}
	consumer, err := q.Consumer(w.concurrency)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, consumer.Stop)()
	handling, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var handlers, timer sync.WaitGroup
	for range w.concurrency {
		handlers.Go(func() {
			for delivery, err := consumer.Receive(ctx); err == nil; delivery, err = consumer.Receive(ctx) {
				w.handle(handling, delivery)
			}
		})
	}
	<-consumer.receiving.Done()
	if w.grace != nil {
		timer.Go(func() { sleep(handling, *w.grace); cancel() })
	}
	handlers.Wait()
	cancel()
	timer.Wait()
	// After a failure the messages return by themselves.
	_ = consumer.Close(context.WithoutCancel(ctx))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return context.Cause(consumer.receiving)
}

// handle runs the handler, and settles the message unless that has.
func (w *worker) handle(handling context.Context, delivery *Delivery) {
	ctx, cancel := delivery.Context(handling)
	defer cancel()
	logf := func(what string, err error) {
		w.queue.client.gateway.config.Logf("lockstep: message %d/%d of %q %s in attempt %d: %v",
			delivery.Partition, delivery.Sequence, w.queue.name, what, delivery.Attempts+1, err)
	}
	// A handler that hangs would otherwise leave no trace here.
	defer context.AfterFunc(delivery.lease.lost, func() {
		if cause := context.Cause(delivery.lease.lost); cause == errAttemptTimedOut {
			logf("is overdue", cause)
		}
	})()
	ctx, endSpan := w.queue.client.gateway.config.Tracer.StartProcess(ctx, w.queue.name, delivery.Headers[traceparentHeader])
	failure := w.call(ctx, delivery)
	endSpan(failure)
	switch {
	case failure == nil:
		if err := delivery.Ack(context.Background()); err != nil && !errors.Is(err, errSettled) {
			logf("was handled, but may come again,", err)
		}
	case handling.Err() != nil:
		delivery.giveBack()
	default:
		logf("failed", failure)
		// If this fails too, the message comes again when its lease ends.
		_ = delivery.Nack(context.Background(), failure)
	}
}

// call gives the handler a goroutine of its own, which it may end, as t.Fatal does.
func (w *worker) call(ctx context.Context, delivery *Delivery) error {
	outcome := make(chan error)
	go func() {
		err := errGoexit
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
			}
			outcome <- err
		}()
		err = w.handler(ctx, delivery)
	}()
	return <-outcome
}
