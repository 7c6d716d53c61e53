package lockstep

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// losingAnswers returns a client that loses every other successful answer to this method, and counts these answers.
func (c *cluster) losingAnswers(t *testing.T, lossy string) (*Client, *atomic.Int64) {
	var answers atomic.Int64
	client := c.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		answer := httptest.NewRecorder()
		if forward(answer); method == lossy && answer.Code == http.StatusOK && answers.Add(1)%2 == 1 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	})
	t.Cleanup(client.Close)
	return client, &answers
}

func TestProducers(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"messages share requests, and are stored once and in order although answers are lost": lostConfirmations,
		"a message arrives whole, and a bad one fails alone":                                  wholeMessages,
		"a full producer makes Send wait, and Close gives up with its context":                fullProducer,
		"a closed client has sent what it had, given back the rest, and left no goroutine":    closedClient,
	} {
		t.Run(name, func(t *testing.T) { test(t, node) })
	}
}

func lostConfirmations(t *testing.T, node *cluster) {
	ctx := testContext(t)
	client, answers := node.losingAnswers(t, "Publish")
	values := make([]string, 200)
	for n := range values {
		values[n] = fmt.Sprint(n)
	}
	queue := filledQueue(t, client, "lossy", QueueSettings{}, values...)
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{Ready: int64(len(values))})
	equal(t, "messages", must(drain(ctx, queue, len(values))), values)
	if answers.Load() > int64(len(values)/4) {
		t.Errorf("%d requests", answers.Load())
	}
}

func wholeMessages(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	queue := filledQueue(t, client, "whole", QueueSettings{})
	producer := queue.Producer()
	message := Message{
		Data: bytes.Repeat([]byte{0xff}, maxMessageBytes-100), Key: "k", ID: "grüße", Priority: 3,
		Headers: map[string]string{"a": "<\x01>"}, ContentType: "image/png",
	}
	first := must(producer.Send(ctx, message))
	for range 3 {
		must(producer.Send(ctx, Message{Data: message.Data}))
	}
	for _, bad := range []Message{{Priority: 10}, {Key: "\xff"}, {ID: strings.Repeat("x", 257)}, {Delay: -1}} {
		if _, err := producer.Send(ctx, bad); err == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
	must(producer.Send(ctx, Message{Delay: time.Hour, TTL: time.Minute}))
	published := must(first.Wait(ctx))
	published.Duplicate = true
	equal(t, "the same id", must(producer.Publish(ctx, message)), published)
	equal(t, "Flush", reasonOf(producer.Flush(ctx)), "INVALID_ARGUMENT")
	fails(t, "Close", producer.Close(ctx), nil)
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{Ready: 4})
	arrived := must(must(queue.Consumer(1)).Receive(ctx)).Message
	equal(t, "the data", bytes.Equal(arrived.Data, message.Data), true)
	arrived.Data, message.Data = nil, nil
	equal(t, "the rest", arrived, message)
}

func fullProducer(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	producer := filledQueue(t, client, "full", QueueSettings{MaxLength: 1}, "one").Producer()
	large := Message{Data: make([]byte, maxMessageBytes)}
	var last *Confirmation
	for range maxOutboxBytes / maxMessageBytes {
		last = must(producer.Send(ctx, large))
	}
	short, cancel := context.WithTimeout(ctx, 10*poll)
	defer cancel()
	_, err := producer.Send(short, large)
	fails(t, "Send", err, context.DeadlineExceeded)
	short, cancel = context.WithTimeout(ctx, 10*poll)
	defer cancel()
	fails(t, "Close", producer.Close(short), ErrClosed)
	if _, err = last.Wait(ctx); !errors.Is(err, ErrClosed) || errors.Is(err, ErrUnknownOutcome) {
		t.Fatal("a message that was never sent:", err)
	}
}

// clientGoroutines returns the stacks of the goroutines that this package or its connections have started.
func clientGoroutines() (stacks []string) {
	all := make([]byte, 16<<20)
	for stack := range strings.SplitSeq(string(all[:runtime.Stack(all, true)]), "\n\n") {
		if !strings.Contains(stack, "_test.go") && (strings.Contains(stack, "clients/go") || strings.Contains(stack, "persistConn")) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

func closedClient(t *testing.T, node *cluster) {
	before := map[string]bool{}
	for _, stack := range clientGoroutines() {
		before[strings.Fields(stack)[1]] = true
	}
	ctx, client := testContext(t), node.client()
	queue, cache := filledQueue(t, client, "closed", QueueSettings{}, "1", "2", "3"), client.Cache("closed")
	fails(t, "Declare", cache.Declare(ctx, NamespaceSettings{}), nil)
	must(cache.GetOrLoad(ctx, "k", func(context.Context) ([]byte, error) { return []byte("v"), nil }))
	consumer, idle := must(queue.Consumer(2)), filledQueue(t, client, "idle", QueueSettings{})
	delivery := must(consumer.Receive(ctx))
	worker := inBackground(func() error { return idle.Work(ctx, nil) })
	producer := queue.Producer()
	confirmation := must(producer.Send(ctx, Message{}))
	client.Close()

	must(confirmation.Wait(ctx))
	fails(t, "Work", receive(t, "Work returns", worker), ErrClosed)
	fails(t, "Ack", delivery.Ack(ctx), ErrLeaseLost, ErrClosed)
	_, received := consumer.Receive(ctx)
	_, published := producer.Publish(ctx, Message{})
	_, read := cache.Get(ctx, "k")
	for _, err := range []error{received, published, read} {
		fails(t, "a call after Close", err, ErrClosed)
	}
	until(t, "no goroutine is left", func() bool {
		for _, stack := range clientGoroutines() {
			if !before[strings.Fields(stack)[1]] {
				return false
			}
		}
		return true
	})
	other := node.client()
	defer other.Close()
	equal(t, "depth", must(other.Queue("closed").Describe(ctx)).Depth, Depth{Ready: 4})
}

func TestAMessageThatIsGivenUpTakesTheLaterOnesOfItsKeyAlong(t *testing.T) {
	var o outbox
	o.renumber()
	began := time.Now()
	var confirmations []*Confirmation
	for at, key := range []string{"a", "", "a", "b", ""} {
		m := &outgoing{endSpan: func(error) {}, message: wireMessage{Message: Message{Key: key}}, began: began.Add(time.Duration(at/2) * time.Second)}
		m.confirmation = &Confirmation{done: make(chan struct{})}
		o.put(m)
		confirmations = append(confirmations, m.confirmation)
	}
	full := publishResult{Failure: &itemFailure{Reason: "QUEUE_FULL", RetryAfter: time.Second}}
	_ = o.answered(len(o.request(destination{}).Messages), []publishResult{full, full, full, full, full}, nil, false)
	o.expire(began.Add(publishLimit))
	var reasons []string
	for _, confirmation := range confirmations {
		reasons = append(reasons, reasonOf(confirmation.err))
	}
	equal(t, "failures", reasons, []string{"QUEUE_FULL", "QUEUE_FULL", "QUEUE_FULL", "", ""})
	equal(t, "the lowest number that is left", o.request(destination{}).AnsweredBelow, 4)
}

// drain takes so many messages, one at a time.
func drain(ctx context.Context, queue *Queue, count int) (values []string, err error) {
	consumer := must(queue.Consumer(1))
	defer consumer.Close(ctx)
	for range count {
		delivery, err := consumer.Receive(ctx)
		if err == nil {
			values, err = append(values, string(delivery.Data)), delivery.Ack(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}
