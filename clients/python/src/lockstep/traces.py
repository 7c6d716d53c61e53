"""The client's part in the application's OpenTelemetry traces. Context travels as W3C `traceparent`.

Invariant: OpenTelemetry is never imported for an application that has not set a tracer provider, and nothing is
exported here. No span has a message's data.
"""

import functools
import sys
from collections.abc import Mapping
from typing import Any

lazy from opentelemetry import context, trace
lazy from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

__all__ = ["Processing", "end", "hand_on", "process", "send", "traceparent"]

_TRACEPARENT = "traceparent"


def _is_on() -> bool:
    """Frameworks import the API whether or not anybody traces, so it is the provider that counts."""
    get_provider = getattr(sys.modules.get("opentelemetry.trace"), "get_tracer_provider", None)
    return get_provider is not None and not isinstance(get_provider(), trace.ProxyTracerProvider)


@functools.cache
def _tracer() -> trace.Tracer:
    return trace.get_tracer("lockstep")


def traceparent() -> str:
    """The context of the current span; empty if there is none."""
    return _context_of(trace.get_current_span()) if _is_on() else ""


def send(destination: str, message: Any) -> trace.Span | None:
    """Begin the span in which a message is sent, and name it in the message's header, unless that is set."""
    if not _is_on():
        return None
    span = _begin("send", destination, trace.SpanKind.PRODUCER, None)
    if _TRACEPARENT not in message.headers and (own := _context_of(span)):
        message.headers[_TRACEPARENT] = own
    return span


def hand_on(message: Any) -> None:
    """Name the current span in the header of a message that the cluster publishes, unless that is set."""
    if _TRACEPARENT not in message.headers and (current := traceparent()):
        message.headers[_TRACEPARENT] = current


def process(queue: str, headers: Mapping[str, str]) -> Processing | None:
    """Begin the span in which a message is processed, as a child of the one in which it was sent."""
    if not _is_on():
        return None
    sent_in = TraceContextTextMapPropagator().extract(headers, context.Context())
    return Processing(_begin("process", queue, trace.SpanKind.CONSUMER, sent_in))


def end(span: trace.Span, error: BaseException | None) -> None:
    """End a span, as failed if there is an error."""
    if error is not None:
        span.set_attribute("error.type", type(error).__qualname__)
        span.set_status(trace.StatusCode.ERROR)
    span.end()


class Processing:
    """A span that is the current one until it ends."""

    def __init__(self, span: trace.Span) -> None:
        """Make it the current one."""
        self._span = span
        self._before = context.get_current()
        context.attach(trace.set_span_in_context(span))

    def end(self, error: BaseException | None) -> None:
        """End it, in any thread or task."""
        # Not `detach`, which logs an error if a block ends in another context, as FastAPI's dependencies do.
        if trace.get_current_span() is self._span:
            context.attach(self._before)
        end(self._span, error)


def _begin(operation: str, destination: str, kind: trace.SpanKind, parent: context.Context | None) -> trace.Span:
    """Names and attributes follow OpenTelemetry's conventions for messaging."""
    attributes = {
        "messaging.system": "lockstep",
        "messaging.operation.name": operation,
        "messaging.destination.name": destination,
    }
    return _tracer().start_span(f"{operation} {destination}", parent, kind, attributes)


def _context_of(span: trace.Span) -> str:
    own = span.get_span_context()
    return f"00-{own.trace_id:032x}-{own.span_id:016x}-{own.trace_flags:02x}" if own.is_valid else ""
