//! Trace context on its way between programs, as W3C `traceparent`.
//!
//! Invariant: the SDK makes `tracing` spans and exports nothing. Context travels only if the program has a
//! `tracing-opentelemetry` layer, or a binding names it.

use opentelemetry::{
    Context,
    trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::task_context::TaskContext;

/// The name of the context in metadata and message headers.
pub(crate) const TRACEPARENT: &str = "traceparent";

/// The context of a span; none if it belongs to no trace.
pub(crate) fn traceparent(span: &Span) -> Option<String> {
    if span.is_disabled() {
        return TaskContext::traceparent();
    }
    let context = span.context().span().span_context().clone();
    context.is_valid().then(|| {
        format!(
            "00-{}-{}-{:02x}",
            context.trace_id(),
            context.span_id(),
            context.trace_flags()
        )
    })
}

/// The span in which a message is sent, as OpenTelemetry's conventions for messaging have it.
pub(crate) fn send(queue: &str) -> Span {
    tracing::info_span!(
        "send",
        otel.name = format!("send {queue}"),
        otel.kind = "producer",
        messaging.system = "lockstep",
        messaging.operation.name = "send",
        messaging.destination.name = queue,
    )
}

/// The span in which it is processed: a child of that one.
pub(crate) fn process(queue: &str, sent_in: Option<&String>) -> Span {
    let span = tracing::info_span!(
        parent: None,
        "process",
        otel.name = format!("process {queue}"),
        otel.kind = "consumer",
        messaging.system = "lockstep",
        messaging.operation.name = "process",
        messaging.destination.name = queue,
    );
    if let Some(parent) = sent_in.and_then(|text| parse(text)) {
        let _not_traced = span.set_parent(Context::new().with_remote_span_context(parent));
    }
    span
}

fn parse(traceparent: &str) -> Option<SpanContext> {
    let mut parts = traceparent.strip_prefix("00-")?.split('-');
    let trace = TraceId::from_hex(parts.next()?).ok()?;
    let span = SpanId::from_hex(parts.next()?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
    Some(SpanContext::new(trace, span, flags, true, TraceState::NONE)).filter(SpanContext::is_valid)
}
