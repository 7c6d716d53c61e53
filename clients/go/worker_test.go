package lockstep

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// filledQueue creates a queue of one partition, with these messages.
func filledQueue(t *testing.T, client *Client, name string, settings QueueSettings, values ...string) *Queue {
	t.Helper()
	ctx, queue := testContext(t), client.Queue(name)
	settings.Partitions = 1
	fails(t, "Create", queue.Create(ctx, settings), nil)
	producer := queue.Producer()
	for _, value := range values {
		must(producer.Send(ctx, Message{Data: []byte(value)}))
	}
	fails(t, "Close", producer.Close(ctx), nil)
	return queue
}

func awaitDepth(t *testing.T, queue *Queue, depth Depth) {
	t.Helper()
	until(t, fmt.Sprintf("the queue has %+v", depth), func() bool { return must(queue.Describe(testContext(t))).Depth == depth })
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}

func fails(t *testing.T, what string, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Fatalf("%s: got %v, want %v", what, err, kind)
		}
	}
}

// receive waits for a channel, but not for ever.
func receive[T any](t *testing.T, what string, from <-chan T) T {
	t.Helper()
	select {
	case value := <-from:
		return value
	case <-time.After(stepLimit):
		t.Fatalf("%s: not within %v", what, stepLimit)
		panic("unreachable")
	}
}

func TestAWorkerLosesNothingAndKeepsKeysInOrderWhileItsNodeDiesOrFreezes(t *testing.T) {
	const keys, perKey = 8, 30
	faults := []struct{ fault, repair string }{{"kill", "start"}, {"pause", "resume"}}
	nodes, ctx := startCluster(t, 3), testContext(t)
	client := nodes.client()
	defer client.Close()
	queue := client.Queue("orders")
	fails(t, "create", queue.Create(ctx, QueueSettings{Visibility: 5 * time.Second}), nil)
	var mu sync.Mutex
	handled, count := map[string][]int{}, atomic.Int64{}
	working, stop := context.WithCancel(ctx)
	defer stop()
	worker := inBackground(func() error {
		return queue.Work(working, func(_ context.Context, delivery *Delivery) error {
			mu.Lock()
			defer mu.Unlock()
			handled[delivery.Key] = append(handled[delivery.Key], must(strconv.Atoi(string(delivery.Data))))
			count.Add(1)
			return nil
		}, Concurrency(4))
	})
	producer := queue.Producer()
	for round, f := range faults {
		before, victim := count.Load(), client.gateway.node().index
		for n := range keys * perKey {
			must(producer.Send(ctx, Message{Key: fmt.Sprint(n % keys), Data: fmt.Append(nil, round*perKey+n/keys)}))
			if n == keys*perKey/2 {
				until(t, "the worker is busy", func() bool { return count.Load() > before })
			}
		}
		nodes.Do(t, f.fault, victim)
		fails(t, "flush", producer.Flush(ctx), nil)
		awaitDepth(t, queue, Depth{})
		nodes.Do(t, f.repair, victim)
		nodes.Do(t, "wait_ready")
	}
	stop()
	fails(t, "Work", receive(t, "Work returns", worker), context.Canceled)
	inOrder := make([]int, len(faults)*perKey)
	for n := range inOrder {
		inOrder[n] = n
	}
	for key := range keys {
		// Delivery is at least once, but a repeat comes before the next message of its key.
		equal(t, fmt.Sprint("key ", key), slices.Compact(handled[fmt.Sprint(key)]), inOrder)
	}
}

func TestWorkers(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"a lease is extended, and a handler is cancelled before another gets its message": lostLease,
		"a stop waits for running handlers, and begins no others":                         gracefulStop,
		"a handler that outlasts the grace period costs its message no attempt":           gracePeriod,
		"errors and panics are tried again, and reach the dead letter":                    failingHandlers,
		"a handler that ends its goroutine has failed":                                    exitingHandler,
		"a message that arrives after Stop is given back":                                 lateDelivery,
		"a handler that hangs fails at its deadline, and frees its key":                   hungHandler,
		"a message that was only fetched ahead loses no attempt":                          fetchedAhead,
		"a follow-up is published once, although its answer is lost":                      lostFollowUp,
		"large follow-ups span requests, and a refused one fails the attempt":             largeFollowUps,
		"a worker ends with its queue":                                                    deletedQueue,
	} {
		t.Run(name, func(t *testing.T) { test(t, node) })
	}
}

func lostLease(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	defer direct.Close()
	queue := filledQueue(t, direct, "lost", QueueSettings{Visibility: 3 * time.Second}, "one")
	var isCut atomic.Bool
	var extensions atomic.Int64
	cut := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if isCut.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else if forward(w); method == "Settle" {
			extensions.Add(1)
		}
	})
	defer cut.Close()
	began, ended := make(chan context.Context, 1), make(chan error, 1)
	inBackground(func() error {
		return cut.Queue("lost").Work(ctx, func(ctx context.Context, delivery *Delivery) error {
			began <- ctx
			<-ctx.Done()
			ended <- delivery.Ack(ctx)
			return nil
		})
	})
	handling := receive(t, "the handler begins", began)
	other := must(queue.Consumer(1))
	until(t, "the first lease is over", func() bool { return extensions.Load() > extensionsPerLease || handling.Err() != nil })
	fails(t, "the handler's context", handling.Err(), nil)
	isCut.Store(true)
	again := must(other.Receive(ctx))
	fails(t, "the handler's context", context.Cause(handling), ErrLeaseLost)
	fails(t, "its Ack", receive(t, "the handler ends", ended), ErrLeaseLost)
	fails(t, "Extend", again.Extend(ctx), nil)
	fails(t, "Ack", again.Ack(ctx), nil)
	fails(t, "a second Ack", again.Ack(ctx), ErrLeaseLost)
}

func gracefulStop(t *testing.T, node *cluster) {
	client := node.client()
	defer client.Close()
	queue := filledQueue(t, client, "stop", QueueSettings{}, "1", "2", "3", "4", "5")
	working, stop := context.WithCancel(testContext(t))
	defer stop()
	var began atomic.Int64
	err := queue.Work(working, func(ctx context.Context, delivery *Delivery) error {
		if began.Add(1) == 2 {
			stop()
		}
		<-working.Done()
		return errors.Join(delivery.Extend(ctx), ctx.Err())
	}, Concurrency(2))
	fails(t, "Work", err, context.Canceled)
	equal(t, "handlers", began.Load(), 2)
	equal(t, "depth", must(queue.Describe(testContext(t))).Depth, Depth{Ready: 3})
}

func gracePeriod(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	queue := filledQueue(t, client, "grace", QueueSettings{MaxDeliveries: 1}, "one")
	working, stop := context.WithCancel(ctx)
	defer stop()
	worker := inBackground(func() error {
		return queue.Work(working, func(ctx context.Context, _ *Delivery) error {
			stop()
			<-ctx.Done()
			return ctx.Err()
		}, GracePeriod(poll))
	})
	fails(t, "Work", receive(t, "Work returns", worker), context.Canceled)
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{Ready: 1})
}

func failingHandlers(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	log := captureLog(client)
	dead := must(filledQueue(t, client, "dead", QueueSettings{}).Consumer(1))
	queue := filledQueue(t, client, "failing", QueueSettings{MaxDeliveries: 2, DeadLetterQueue: "dead"}, "one")
	inBackground(func() error {
		return queue.Work(ctx, func(_ context.Context, delivery *Delivery) error {
			if delivery.Attempts == 0 {
				panic("a bug")
			}
			return errors.New("no bank\xff" + strings.Repeat("!", maxRequestBytes))
		})
	})
	origin := must(dead.Receive(ctx)).Origin
	want := &Origin{Queue: "failing", Sequence: origin.Sequence, Reason: "MAX_DELIVERIES", Attempts: 2}
	want.LastError = "no bank?" + strings.Repeat("!", maxErrorBytes-len("no bank?"))
	equal(t, "origin", origin, want)
	equal(t, "logged panics", log.count("failed in attempt 1: panic: a bug"), 1)
}

func lateDelivery(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	defer direct.Close()
	queue := filledQueue(t, direct, "late", QueueSettings{Visibility: time.Hour}, "one")
	started := make(chan *Consumer, 1)
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		// A short answer stays in the server's buffer until this returns.
		if forward(w); method == "Receive" {
			(<-started).Stop()
		}
	})
	defer client.Close()
	consumer := must(client.Queue("late").Consumer(1))
	started <- consumer
	_, err := consumer.Receive(ctx)
	fails(t, "Receive", err, ErrClosed)
	fails(t, "Close", consumer.Close(ctx), nil)
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{Ready: 1})
}

func deletedQueue(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	queue := filledQueue(t, client, "deleted", QueueSettings{}, "one")
	worker := inBackground(func() error {
		return queue.Work(ctx, func(ctx context.Context, _ *Delivery) error { return queue.Delete(ctx) })
	})
	if reason := reasonOf(receive(t, "Work returns", worker)); reason != "QUEUE_NOT_FOUND" && reason != "QUEUE_GONE" {
		t.Fatal(reason)
	}
}

func exitingHandler(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	queue := filledQueue(t, client, "exiting", QueueSettings{MaxDeliveries: 1}, "exit", "return")
	working, stop := context.WithCancel(ctx)
	defer stop()
	inBackground(func() error {
		return queue.Work(working, func(_ context.Context, delivery *Delivery) error {
			if string(delivery.Data) == "exit" {
				runtime.Goexit()
			}
			return nil
		})
	})
	awaitDepth(t, queue, Depth{Dead: 1})
}

func hungHandler(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	log := captureLog(client)
	settings := QueueSettings{AttemptTimeout: 3 * time.Second, MaxDeliveries: 2, MinBackoff: poll, MaxBackoff: poll, DeadLetterQueue: "hung/dead"}
	dead := must(filledQueue(t, client, "hung/dead", QueueSettings{}).Consumer(1))
	queue := filledQueue(t, client, "hung", settings)
	producer := queue.Producer()
	for _, value := range []string{"hangs", "next"} {
		must(producer.Publish(ctx, Message{Data: []byte(value), Key: "key"}))
	}
	isOver, ended := make(chan struct{}), make(chan error, settings.MaxDeliveries)
	defer close(isOver)
	inBackground(func() error {
		return queue.Work(ctx, func(ctx context.Context, delivery *Delivery) error {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) > settings.AttemptTimeout {
				t.Error("the deadline is ", deadline)
			} else if string(delivery.Data) == "hangs" {
				<-ctx.Done()
				ended <- errors.Join(ctx.Err(), context.Cause(ctx))
				<-isOver
			}
			return nil
		}, Concurrency(3))
	})
	origin := must(dead.Receive(ctx)).Origin
	equal(t, "origin", origin, &Origin{Queue: "hung", Sequence: origin.Sequence, Reason: "MAX_DELIVERIES", Attempts: 2, LastError: attemptTimedOut})
	for range settings.MaxDeliveries {
		fails(t, "the handler's context", receive(t, "it ends", ended), context.DeadlineExceeded, ErrLeaseLost)
	}
	awaitDepth(t, queue, Depth{})
	equal(t, "logged attempts", log.count("is overdue"), 2)
}

func fetchedAhead(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	defer direct.Close()
	queue := filledQueue(t, direct, "ahead", QueueSettings{AttemptTimeout: 3 * time.Second, MaxDeliveries: 1}, "one")
	var settlements atomic.Int64
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if forward(w); method == "Settle" {
			settlements.Add(1)
		}
	})
	defer client.Close()
	consumer := must(client.Queue("ahead").Consumer(1))
	until(t, "it is given back", func() bool { return settlements.Load() > 0 })
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{Ready: 1})
	delivery := must(consumer.Receive(ctx))
	equal(t, "attempts", delivery.Attempts, 0)
	fails(t, "Ack", delivery.Ack(ctx), nil)
}

func lostFollowUp(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	defer direct.Close()
	source, target := filledQueue(t, direct, "paid", QueueSettings{}, "one"), filledQueue(t, direct, "shipped", QueueSettings{})
	var settlements atomic.Int64
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method == "Settle" && settlements.Add(1) == 1 {
			forward(httptest.NewRecorder())
			w.WriteHeader(http.StatusBadGateway)
		} else {
			forward(w)
		}
	})
	defer client.Close()
	delivery := must(must(client.Queue("paid").Consumer(1)).Receive(ctx))
	equal(t, "a bad message", reasonOf(delivery.AckWithFollowUp(ctx, "shipped", Message{Priority: -1})), "INVALID_ARGUMENT")
	sent := Message{Data: []byte("parcel"), Key: "key", Headers: map[string]string{"carrier": "post"}}
	fails(t, "AckWithFollowUp", delivery.AckWithFollowUp(ctx, "shipped", sent), nil)
	fails(t, "a second one", delivery.AckWithFollowUp(ctx, "shipped", sent), ErrLeaseLost)
	until(t, "it has moved", func() bool { return must(source.Describe(ctx)).FollowUps == 0 })
	equal(t, "the source", must(source.Describe(ctx)).Depth, Depth{})
	equal(t, "the target", must(target.Describe(ctx)).Depth, Depth{Ready: 1})
	equal(t, "the message", must(must(target.Consumer(1)).Receive(ctx)).Message, sent)
}

func largeFollowUps(t *testing.T, node *cluster) {
	const count = 4 * maxSettleRequests
	ctx, client := testContext(t), node.client()
	defer client.Close()
	values := append(slices.Repeat([]string{"large/next"}, count), "large/missing")
	source := filledQueue(t, client, "large", QueueSettings{MaxDeliveries: 1}, values...)
	target, log := filledQueue(t, client, "large/next", QueueSettings{}), captureLog(client)
	inBackground(func() error {
		return source.Work(ctx, func(ctx context.Context, delivery *Delivery) error {
			return delivery.AckWithFollowUp(ctx, string(delivery.Data), Message{Data: make([]byte, maxMessageBytes)})
		}, Concurrency(len(values)))
	})
	awaitDepth(t, source, Depth{Dead: 1})
	awaitDepth(t, target, Depth{Ready: count})
	until(t, "the refusal is logged", func() bool { return log.count("QUEUE_NOT_FOUND") > 0 })
	equal(t, "logged failures", log.count("failed in attempt"), 1)
}
