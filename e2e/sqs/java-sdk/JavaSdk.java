import static software.amazon.awssdk.services.sqs.model.MessageSystemAttributeName.APPROXIMATE_RECEIVE_COUNT;
import static software.amazon.awssdk.services.sqs.model.QueueAttributeName.FIFO_QUEUE;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.core.exception.SdkException;
import software.amazon.awssdk.services.sqs.SqsAsyncClient;
import software.amazon.awssdk.services.sqs.SqsClient;
import software.amazon.awssdk.services.sqs.batchmanager.SqsAsyncBatchManager;
import software.amazon.awssdk.services.sqs.model.DeleteMessageBatchRequestEntry;
import software.amazon.awssdk.services.sqs.model.Message;
import software.amazon.awssdk.services.sqs.model.MessageAttributeValue;
import software.amazon.awssdk.services.sqs.model.QueueDoesNotExistException;
import software.amazon.awssdk.services.sqs.model.SendMessageBatchRequestEntry;

/** Uses the AWS SDK for Java with its default settings, as failover.py describes. The SDK checks all MD5 digests. */
final class JavaSdk {
    private static final int PACE_MS = 20;
    private static final SqsClient SQS = SqsClient.create();

    private JavaSdk() {}

    public static void main(String[] arguments) {
        batches(arguments[0] + "-batches.fifo");
        asynchronously(arguments[0] + "-async");
        try {
            SQS.getQueueUrl(request -> request.queueName(arguments[0] + "-missing"));
            throw new AssertionError("a missing queue has a URL");
        } catch (QueueDoesNotExistException _) {
            // That is the error which programs catch.
        }
        for (var queue : List.of(arguments[0], arguments[0] + ".fifo")) {
            var url = SQS.getQueueUrl(request -> request.queueName(queue)).queueUrl();
            Thread.ofPlatform().start(() -> produce(queue, url));
            Thread.ofPlatform().start(() -> consume(queue, url));
        }
    }

    private static void equal(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }

    private static List<Message> receive(String url) {
        return SQS.receiveMessage(request -> request.queueUrl(url)
                        .maxNumberOfMessages(10)
                        .waitTimeSeconds(20)
                        .messageAttributeNames("All")
                        .messageSystemAttributeNames(APPROXIMATE_RECEIVE_COUNT))
                .messages();
    }

    private static void batches(String queue) {
        var url = SQS.createQueue(request -> request.queueName(queue).attributes(Map.of(FIFO_QUEUE, "true")))
                .queueUrl();
        var bodies = List.of("<a> & \"é\" 🔒\r\n", "second");
        var attributes = Map.of(
                "colour",
                        MessageAttributeValue.builder()
                                .dataType("String")
                                .stringValue("grün")
                                .build(),
                "Price",
                        MessageAttributeValue.builder()
                                .dataType("Number.euro")
                                .stringValue("1.50")
                                .build(),
                "image",
                        MessageAttributeValue.builder()
                                .dataType("Binary")
                                .binaryValue(SdkBytes.fromByteArray(new byte[] {0, -1}))
                                .build());
        var entries = Stream.of(0, 1)
                .map(at -> SendMessageBatchRequestEntry.builder()
                        .id("id" + at)
                        .messageBody(bodies.get(at))
                        .messageAttributes(attributes)
                        .messageGroupId("group")
                        .messageDeduplicationId("id" + at)
                        .build())
                .toList();
        // The second batch is a duplicate.
        for (int turn = 0; turn < 2; turn++) {
            equal(
                    2,
                    SQS.sendMessageBatch(request -> request.queueUrl(url).entries(entries))
                            .successful()
                            .size());
        }
        var messages = receive(url);
        equal(bodies, messages.stream().map(Message::body).toList());
        equal(attributes, messages.getFirst().messageAttributes());
        var first = DeleteMessageBatchRequestEntry.builder()
                .id("first")
                .receiptHandle(messages.getFirst().receiptHandle())
                .build();
        equal(
                1,
                SQS.deleteMessageBatch(request -> request.queueUrl(url).entries(first))
                        .successful()
                        .size());
        SQS.changeMessageVisibility(request -> request.queueUrl(url)
                .receiptHandle(messages.getLast().receiptHandle())
                .visibilityTimeout(0));
        var again = receive(url).getFirst();
        equal(List.of("second", "2"), List.of(again.body(), again.attributes().get(APPROXIMATE_RECEIVE_COUNT)));
    }

    /** This client has another HTTP stack. */
    private static void asynchronously(String queue) {
        try (var timer = Executors.newSingleThreadScheduledExecutor();
                var sqs = SqsAsyncClient.create();
                var batching = SqsAsyncBatchManager.builder()
                        .client(sqs)
                        .scheduledExecutor(timer)
                        .build()) {
            var url =
                    sqs.createQueue(request -> request.queueName(queue)).join().queueUrl();
            var poll = sqs.receiveMessage(request -> request.queueUrl(url).waitTimeSeconds(20));
            var sent = batching.sendMessage(request -> request.queueUrl(url).messageBody("hello"))
                    .join();
            equal(sent.messageId(), poll.join().messages().getFirst().messageId());
        }
    }

    private static void produce(String queue, String url) {
        for (int number = 0; ; ) {
            var body = Integer.toString(number);
            try {
                Thread.sleep(PACE_MS);
                SQS.sendMessage(request -> {
                    request.queueUrl(url).messageBody(body);
                    if (queue.endsWith(".fifo")) {
                        request.messageGroupId("group").messageDeduplicationId(body);
                    }
                });
                IO.println("sent " + queue + " " + number++);
            } catch (SdkException | InterruptedException error) {
                IO.println("failed " + error);
            }
        }
    }

    private static void consume(String queue, String url) {
        while (true) {
            try {
                for (var message : receive(url)) {
                    var about = queue + " " + message.body() + " " + message.messageId();
                    IO.println("received " + about);
                    SQS.deleteMessage(request -> request.queueUrl(url).receiptHandle(message.receiptHandle()));
                    IO.println("deleted " + about);
                }
            } catch (SdkException error) {
                IO.println("failed " + error);
            }
        }
    }
}
