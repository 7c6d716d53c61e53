package lockstep

import (
	"context"
	"maps"
)

// The name of the trace context in the headers of a message.
const traceparentHeader = "traceparent"

// Tracer connects the client to your program's traces. The module lockstepotel has the one for OpenTelemetry.
type Tracer interface {
	// Traceparent returns the span of ctx as a W3C traceparent, or "" if there is none.
	Traceparent(ctx context.Context) string
	// StartSend begins the span in which a message is sent to a queue or topic.
	StartSend(ctx context.Context, destination string) (_ context.Context, end func(error))
	// StartProcess begins the span in which a handler runs. traceparent is that of the message, and may be empty.
	StartProcess(ctx context.Context, queue, traceparent string) (_ context.Context, end func(error))
}

// noTracer is the Tracer of a client without one.
type noTracer struct{}

func (noTracer) Traceparent(context.Context) string { return "" }

func (noTracer) StartSend(ctx context.Context, _ string) (context.Context, func(error)) {
	return ctx, func(error) {}
}

func (noTracer) StartProcess(ctx context.Context, _, _ string) (context.Context, func(error)) {
	return ctx, func(error) {}
}

// withTraceparent returns the message with this trace context, unless it has one.
func (m Message) withTraceparent(traceparent string) Message {
	if traceparent != "" {
		headers := map[string]string{traceparentHeader: traceparent}
		maps.Copy(headers, m.Headers)
		m.Headers = headers
	}
	return m
}
