// Package lockstepotel continues a program's OpenTelemetry traces through Lockstep:
//
//	config.Tracer = lockstepotel.Tracer(otel.GetTracerProvider())
package lockstepotel

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

const (
	scope  = "github.com/lockstep-dev/lockstep/clients/go/lockstepotel"
	header = "traceparent"
)

// The nodes and the other clients read this format, whichever propagator the program has chosen.
var w3c propagation.TraceContext

// Tracer makes the spans `send QUEUE` and `process QUEUE`, as OpenTelemetry's conventions for messaging have them.
func Tracer(provider trace.TracerProvider) lockstep.Tracer {
	return tracer{provider.Tracer(scope)}
}

type tracer struct{ spans trace.Tracer }

func (tracer) Traceparent(ctx context.Context) string {
	carrier := propagation.MapCarrier{}
	w3c.Inject(ctx, carrier)
	return carrier[header]
}

func (t tracer) StartSend(ctx context.Context, destination string) (context.Context, func(error)) {
	return t.start(ctx, trace.SpanKindProducer, "send", destination)
}

func (t tracer) StartProcess(ctx context.Context, queue, traceparent string) (context.Context, func(error)) {
	// A message without a trace begins one. Under the worker's own span, all such messages would share a trace.
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	return t.start(w3c.Extract(ctx, propagation.MapCarrier{header: traceparent}), trace.SpanKindConsumer, "process", queue)
}

func (t tracer) start(ctx context.Context, kind trace.SpanKind, operation, destination string) (context.Context, func(error)) {
	ctx, span := t.spans.Start(ctx, operation+" "+destination, trace.WithSpanKind(kind), trace.WithAttributes(
		attribute.String("messaging.system", "lockstep"),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.destination.name", destination),
	))
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}
}
