package lockstepotel

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

func must[T any](value T, err error) T {
	return testcluster.Must(value, err)
}

func TestOneTraceLeadsFromTheProducerToTheHandlerAndItsLock(t *testing.T) {
	var traceparents sync.Map
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: testcluster.Start(t, 1).HTTP[0]})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		traceparents.Store(path.Base(r.URL.Path), r.Header.Get(header))
		node.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	recorder := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))
	client := must(lockstep.NewClient(lockstep.Config{Endpoints: []string{proxy.URL}, Tracer: Tracer(provider), Logf: t.Logf}))
	defer client.Close()
	ctx, stop := context.WithTimeout(t.Context(), testcluster.StepLimit)
	defer stop()
	queue := client.Queue("orders")
	must(0, queue.Declare(ctx, lockstep.QueueSettings{}))

	requestCtx, request := provider.Tracer("test").Start(ctx, "request")
	producer, headers := queue.Producer(), map[string]string{"region": "eu"}
	must(producer.Publish(requestCtx, lockstep.Message{Headers: headers}))
	if _, err := producer.Publish(ctx, lockstep.Message{Priority: -1}); err == nil {
		t.Fatal("a wrong message was sent")
	}
	var handled trace.SpanContext
	workerCtx, _ := provider.Tracer("test").Start(ctx, "worker")
	_ = queue.Work(workerCtx, func(ctx context.Context, delivery *lockstep.Delivery) error {
		defer stop()
		handled = trace.SpanContextFromContext(ctx)
		must(0, must(client.Lock(ctx, "orders/42")).Release(ctx))
		return errors.New("no " + delivery.Headers["region"])
	})

	spans := recorder.Ended()
	if len(spans) != 3 {
		t.Fatalf("got %d spans", len(spans))
	}
	send, refused, process := spans[0], spans[1], spans[2]
	for what, holds := range map[string]bool{
		"send is the producer's":                send.Name() == "send orders" && send.SpanKind() == trace.SpanKindProducer,
		"send is a child of the caller's":       send.Parent().Equal(request.SpanContext()),
		"only a refused send has an error":      send.Status().Code == codes.Unset && refused.Status().Code == codes.Error,
		"the caller's headers are as they were": len(headers) == 1,
		"process is the consumer's":             process.Name() == "process orders" && process.SpanKind() == trace.SpanKindConsumer,
		"process is a child of send":            process.Parent().Equal(send.SpanContext().WithRemote(true)),
		"process is the handler's span":         process.SpanContext().Equal(handled),
		"process has the handler's error":       process.Status().Description == "no eu",
		"process names the queue":               slices.Contains(process.Attributes(), attribute.String("messaging.destination.name", "orders")),
	} {
		if !holds {
			t.Error("not true:", what)
		}
	}
	for _, method := range []string{"Acquire", "Release"} {
		if sent, _ := traceparents.Load(method); !strings.Contains(sent.(string), handled.SpanID().String()) {
			t.Errorf("%s has the traceparent %q", method, sent)
		}
	}
	untraced, _ := Tracer(provider).StartProcess(workerCtx, "orders", "")
	if trace.SpanContextFromContext(untraced).TraceID() == trace.SpanContextFromContext(workerCtx).TraceID() {
		t.Error("a message without a trace joins the worker's")
	}
}
