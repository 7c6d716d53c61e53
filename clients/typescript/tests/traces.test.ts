// One trace from a producer to a worker's handler.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { context, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { sharedNode } from './harness/cluster.ts';

const { client } = await sharedNode();
const exporter = new InMemorySpanExporter();
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
const tracer = trace.getTracer('test');

test("a handler's spans belong to the producer's trace", async () => {
  const queue = client.queue('traced');
  await queue.declare();
  await tracer.startActiveSpan('request', async (span) => {
    await client.withLock('traced', () => queue.producer().publish('one', { headers: { region: 'eu' } }));
    await assert.rejects(client.queue('missing').producer().publish('two'));
    span.end();
  });
  const stop = new AbortController();
  await queue.work(({ headers }) => stop.abort(tracer.startSpan(`ship to ${headers.region}`).end()), {
    signal: stop.signal,
  });

  const spans = exporter.getFinishedSpans();
  const names = new Map(spans.map((span) => [span.spanContext().spanId, span.name]));
  assert.deepEqual(
    spans.map(({ name, kind, status, parentSpanContext }) => [
      name,
      kind,
      status.code,
      names.get(parentSpanContext?.spanId ?? ''),
    ]),
    [
      ['send traced', SpanKind.PRODUCER, SpanStatusCode.UNSET, 'request'],
      ['send missing', SpanKind.PRODUCER, SpanStatusCode.ERROR, 'request'],
      ['request', SpanKind.INTERNAL, SpanStatusCode.UNSET, undefined],
      ['ship to eu', SpanKind.INTERNAL, SpanStatusCode.UNSET, 'process traced'],
      ['process traced', SpanKind.CONSUMER, SpanStatusCode.UNSET, 'send traced'],
    ],
  );
  assert.equal(new Set(spans.map((span) => span.spanContext().traceId)).size, 1);
});

test("a message's own traceparent stays", async () => {
  const queue = client.queue('own');
  await queue.declare();
  const traceparent = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`;
  await queue.producer().publish('one', { headers: { traceparent } });
  await using consumer = queue.consumer();
  assert.deepEqual((await consumer.receive()).headers, { traceparent });
});
