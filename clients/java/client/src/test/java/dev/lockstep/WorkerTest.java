package dev.lockstep;

import static dev.lockstep.testing.Waiting.result;
import static dev.lockstep.testing.Waiting.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.lockstep.testing.Cluster;
import dev.lockstep.testing.SharedCluster;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.context.Scope;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.data.SpanData;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Workers of queues: failures, stopping, and traces. */
@ExtendWith(SharedCluster.class)
class WorkerTest {
    @Test
    void stoppingFinishesRunningHandlersAndBeginsNoOthers(LockstepClient client) throws Exception {
        MessageQueue queue = client.queue("stopping").declare();
        try (MessageProducer producer = queue.producer()) {
            IntStream.range(0, 10).forEach(at -> producer.send(Message.of("message " + at)));
        }
        CountDownLatch finish = new CountDownLatch(1);
        AtomicInteger begun = new AtomicInteger();
        try (Worker worker = queue.work(3, delivery -> {
            begun.incrementAndGet();
            finish.await();
        })) {
            until(3, begun::get);
            CompletableFuture<Void> stopped = worker.stop();
            assertThat(queue.depth().inFlight()).isEqualTo(3);
            assertThat(stopped).isNotDone();
            finish.countDown();
        }
        QueueDepth depth = queue.depth();
        assertThat(List.of((long) begun.get(), depth.ready(), depth.inFlight())).containsExactly(3L, 7L, 0L);
    }

    @Test
    void whatAHandlerThrowsGoesWithTheDeadLetter(LockstepClient client) throws Exception {
        MessageQueue dead = client.queue("failing-dead").declare();
        MessageQueue queue = client.queue("failing")
                .declare(new QueueSettings().partitions(1).maxDeliveries(1).deadLetterQueue(dead.name()));
        List.of("throws", "settles", "returns").forEach(queue.producer()::publish);
        BlockingQueue<String> handled = new LinkedBlockingQueue<>();
        try (Worker _ = queue.work(1, Thread.ofVirtual().factory(), delivery -> {
            handled.add(delivery.text());
            switch (delivery.text()) {
                case "throws" -> throw new StackOverflowError("as the test wants \ud83d");
                case "settles" -> delivery.ack();
                default -> Thread.currentThread().interrupt();
            }
        }); MessageConsumer letters = dead.consumer()) {
            Delivery letter = result(letters.receiveAsync());
            assertThat(letter.text()).isEqualTo("throws");
            assertThat(letter.origin().orElseThrow().error()).contains("StackOverflowError: as the test wants");
            until(0L, () -> queue.depth().ready() + queue.depth().inFlight());
            assertThat(handled).containsExactly("throws", "settles", "returns");

            CompletableFuture<LockstepException> lost = letter.lost();
            letters.stop();
            letter.close();
            until(true, lost::isCancelled);
            until(1L, () -> dead.depth().ready());
        }
    }

    @Test
    void aHandlerThatHangsIsInterruptedAndPublishesNoFollowUp(LockstepClient client) throws Exception {
        MessageQueue next = client.queue("hanging-next").declare(new QueueSettings().partitions(1));
        MessageQueue queue = client.queue("hanging").declare(new QueueSettings().partitions(1).maxDeliveries(1)
                .attemptTimeout(Duration.ofSeconds(3)));
        Stream.of("hangs", "works").map(text -> Message.of(text).key("k")).forEach(queue.producer()::publish);
        try (Worker _ = queue.work(1, delivery -> {
            delivery.setFollowUp(next.name(), Message.of("after " + delivery.text()));
            // It returns after the interrupt, as if it had succeeded.
            while (delivery.text().equals("hangs") && !Thread.currentThread().isInterrupted()) {
                LockSupport.park();
            }
        }); MessageConsumer consumer = next.consumer()) {
            assertThat(result(consumer.receiveAsync()).text()).isEqualTo("after works");
            assertThat(queue.depth().dead()).isOne();
        }
    }

    @Test
    void aRefusalStopsTheWorker(LockstepClient client) {
        try (Worker worker = client.queue("never-declared").work(2, delivery -> { })) {
            assertThatThrownBy(() -> result(worker.stopped())).cause().isInstanceOfSatisfying(
                    RefusedException.class, e -> assertThat(e.reason()).isEqualTo("QUEUE_NOT_FOUND"));
        }
    }

    @Test
    void oneTraceLeadsFromTheCallerToTheHandler(Cluster cluster) throws Exception {
        try (LockstepClient client = LockstepClient.connect(cluster.endpoints())) {
            followATrace(client);
        }
    }

    private static void followATrace(LockstepClient client) throws Exception {
        InMemorySpanExporter spans = InMemorySpanExporter.create();
        // After connecting, which must have left the global instance unset.
        OpenTelemetry telemetry = OpenTelemetrySdk.builder().setTracerProvider(
                SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(spans)).build())
                .buildAndRegisterGlobal();
        MessageQueue queue = client.queue("traced").declare();
        Span caller = telemetry.getTracer("test").spanBuilder("caller").startSpan();
        try (Scope _ = caller.makeCurrent()) {
            client.lock("traced").close();
            queue.producer().publish("one");
        }
        CompletableFuture<SpanContext> current = new CompletableFuture<>();
        try (Worker _ = queue.work(1, delivery -> current.complete(Span.current().getSpanContext()))) {
            result(current);
        }
        List<SpanData> trace = spans.getFinishedSpanItems().stream()
                .filter(span -> span.getTraceId().equals(caller.getSpanContext().getTraceId())).toList();
        assertThat(trace).map(span -> span.getKind() + " " + span.getName() + " " + span.getParentSpanId())
                .containsExactly("PRODUCER send traced " + caller.getSpanContext().getSpanId(),
                        "CONSUMER process traced " + trace.getFirst().getSpanId());
        assertThat(current.get()).isEqualTo(trace.getLast().getSpanContext());

        queue.producer().publish(Message.of("two").header("traceparent", "mine"));
        assertThat(queue.consumer().receive().headers()).containsEntry("traceparent", "mine");
    }
}
