// Takes part in the application's OpenTelemetry traces. Names and attributes are those of the Rust SDK.
//
// Invariant: until the application has set OpenTelemetry up, its API is not even loaded.

import { createRequire } from 'node:module';
import type * as OpenTelemetry from '@opentelemetry/api';

type Api = typeof OpenTelemetry;

/** Where every 1.x version of the API keeps what the application has registered. */
const REGISTRY = Symbol.for('opentelemetry.js.api.1');
const TRACEPARENT = /^00-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})$/;

/** Null if it is not installed where this package can find it. */
let loaded: Api | null | undefined;

function openTelemetry(): Api | null {
  if (!(REGISTRY in globalThis)) return null;
  if (loaded !== undefined) return loaded;
  try {
    return (loaded = createRequire(import.meta.url)('@opentelemetry/api') as Api);
  } catch {
    return (loaded = null);
  }
}

/** The caller's span. */
export function currentTraceparent(): string | undefined {
  const api = openTelemetry();
  const span = api?.trace.getActiveSpan();
  return api && span ? format(api, span) : undefined;
}

/** Runs `send` in a producer span, and gives it that span's context. */
export function traceSend<T>(queue: string, send: (traceparent?: string) => Promise<T>): Promise<T> {
  const api = openTelemetry();
  if (!api) return send();
  return inSpan(api, 'send', queue, api.context.active(), (span) => send(format(api, span)));
}

/** Runs `handle` in a consumer span, which is a child of the span that the message was sent in. */
export function traceProcess<T>(queue: string, sentIn: string | undefined, handle: () => T): T | Promise<T> {
  const api = openTelemetry();
  if (!api) return handle();
  const [, traceId, spanId, flags] = TRACEPARENT.exec(sentIn ?? '') ?? [];
  const parent =
    traceId && spanId && flags
      ? api.trace.setSpanContext(api.ROOT_CONTEXT, { traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true })
      : api.ROOT_CONTEXT;
  return inSpan(api, 'process', queue, parent, handle);
}

async function inSpan<T>(
  api: Api,
  operation: 'send' | 'process',
  queue: string,
  parent: OpenTelemetry.Context,
  work: (span: OpenTelemetry.Span) => T | Promise<T>,
): Promise<T> {
  const kind = operation === 'send' ? api.SpanKind.PRODUCER : api.SpanKind.CONSUMER;
  const attributes = {
    'messaging.system': 'lockstep',
    'messaging.operation.name': operation,
    'messaging.destination.name': queue,
  };
  const span = api.trace.getTracer('lockstep').startSpan(`${operation} ${queue}`, { kind, attributes }, parent);
  try {
    return await api.context.with(api.trace.setSpan(parent, span), work, undefined, span);
  } catch (error) {
    span.setStatus({ code: api.SpanStatusCode.ERROR, message: error instanceof Error ? error.message : undefined });
    throw error;
  } finally {
    span.end();
  }
}

function format(api: Api, span: OpenTelemetry.Span): string | undefined {
  const context = span.spanContext();
  if (!api.isSpanContextValid(context)) return undefined;
  return `00-${context.traceId}-${context.spanId}-${context.traceFlags.toString(16).padStart(2, '0')}`;
}
