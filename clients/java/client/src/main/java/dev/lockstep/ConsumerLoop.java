package dev.lockstep;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.concurrent.CompletableFuture;

/**
 * What each thread of a queue's worker does.
 *
 * <p>Invariant: nothing that a handler throws ends the loop, and it ends only once its last verdict is confirmed.
 */
record ConsumerLoop(String queue, MessageConsumer consumer, Handler<Delivery> handler, Bridge bridge)
        implements Runnable {
    @Override
    public void run() {
        CompletableFuture<?> settled = CompletableFuture.completedFuture(null);
        try {
            while (true) {
                // The last verdict travels while this thread waits for a message, which saves a thread switch.
                try (Delivery delivery = consumer.take()) {
                    Call verdict = handle(delivery);
                    settled.join();
                    settled = delivery.settleInBackground(verdict, error -> bridge.warn(
                            describe(delivery) + " may be delivered again: " + error.getMessage()));
                }
            }
        } finally {
            settled.join();
        }
    }

    private Call handle(Delivery delivery) {
        Tracing.Activity span = bridge.tracing.process(queue, delivery);
        Throwable failure = null;
        try {
            if (!delivery.isLeased()) {
                throw new LeaseLostException("the lease was over before the handler began");
            }
            if (delivery.hasAttemptTimeout()) {
                Interrupter.run(handler, delivery);
            } else {
                handler.handle(delivery);
            }
            return delivery.ackCall();
        } catch (Throwable e) {
            failure = e;
            String what = describe(delivery) + " failed in try " + (delivery.attempts() + 1);
            Bridge.LOG.log(System.Logger.Level.ERROR, what, e);
            // Through bytes, so that a message with half of a surrogate pair cannot fail the verdict.
            return delivery.nackCall(null, new String(e.toString().getBytes(UTF_8), UTF_8));
        } finally {
            span.end(failure);
            // An interrupt was meant for this message, not for the next.
            Thread.interrupted();
        }
    }

    private String describe(Delivery delivery) {
        return "message " + delivery.partition() + "/" + delivery.sequence() + " of queue " + queue;
    }
}
