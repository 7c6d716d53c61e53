// Command go-sdk uses the AWS SDK for Go with its default settings, as failover.py describes. The SDK checks the MD5
// digests of bodies.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

const pace = 20 * time.Millisecond

var (
	ctx    = context.Background()
	client = sqs.NewFromConfig(must(config.LoadDefaultConfig(ctx)))
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal[T any](expected, actual T) {
	if !reflect.DeepEqual(expected, actual) {
		log.Panicf("expected %v, but got %v", expected, actual)
	}
}

func main() {
	name := os.Args[1]
	batches(name + "-batches.fifo")
	_, err := client.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: new(name + "-missing")})
	if _, ok := errors.AsType[*types.QueueDoesNotExist](err); !ok {
		log.Panicf("a missing queue gives %v", err)
	}
	for _, queue := range []string{name, name + ".fifo"} {
		url := must(client.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: &queue})).QueueUrl
		go produce(queue, url)
		go func() {
			for {
				if err := consume(queue, url); err != nil {
					fmt.Println("failed", err)
				}
			}
		}()
	}
	select {}
}

func receive(url *string) (*sqs.ReceiveMessageOutput, error) {
	return client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"ApproximateReceiveCount"},
	})
}

func batches(queue string) {
	fifo := map[string]string{"FifoQueue": "true"}
	url := must(client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: &queue, Attributes: fifo})).QueueUrl
	bodies := []string{"<a> & \"é\" 🔒\r\n", "second"}
	attributes := map[string]types.MessageAttributeValue{
		"colour": {DataType: new("String"), StringValue: new("grün")},
		"image":  {DataType: new("Binary"), BinaryValue: []byte{0, 255}},
	}
	batch := &sqs.SendMessageBatchInput{QueueUrl: url}
	for at, body := range bodies {
		id := new(strconv.Itoa(at))
		batch.Entries = append(batch.Entries, types.SendMessageBatchRequestEntry{
			Id: id, MessageBody: &body, MessageAttributes: attributes,
			MessageGroupId: new("group"), MessageDeduplicationId: id,
		})
	}
	// The second batch is a duplicate.
	for range 2 {
		equal(2, len(must(client.SendMessageBatch(ctx, batch)).Successful))
	}
	messages := must(receive(url)).Messages
	equal(2, len(messages))
	equal(bodies, []string{*messages[0].Body, *messages[1].Body})
	equal(attributes, messages[0].MessageAttributes)
	first := []types.DeleteMessageBatchRequestEntry{{Id: new("first"), ReceiptHandle: messages[0].ReceiptHandle}}
	deleted := must(client.DeleteMessageBatch(ctx, &sqs.DeleteMessageBatchInput{QueueUrl: url, Entries: first}))
	equal(1, len(deleted.Successful))
	release := &sqs.ChangeMessageVisibilityInput{QueueUrl: url, ReceiptHandle: messages[1].ReceiptHandle}
	must(client.ChangeMessageVisibility(ctx, release))
	again := must(receive(url)).Messages[0]
	equal([]string{"second", "2"}, []string{*again.Body, again.Attributes["ApproximateReceiveCount"]})
}

func produce(queue string, url *string) {
	for number := 0; ; time.Sleep(pace) {
		message := &sqs.SendMessageInput{QueueUrl: url, MessageBody: new(strconv.Itoa(number))}
		if strings.HasSuffix(queue, ".fifo") {
			message.MessageGroupId, message.MessageDeduplicationId = new("group"), message.MessageBody
		}
		if _, err := client.SendMessage(ctx, message); err != nil {
			fmt.Println("failed", err)
			continue
		}
		fmt.Println("sent", queue, number)
		number++
	}
}

func consume(queue string, url *string) error {
	received, err := receive(url)
	if err != nil {
		return err
	}
	for _, message := range received.Messages {
		fmt.Println("received", queue, *message.Body, *message.MessageId)
		deletion := &sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: message.ReceiptHandle}
		if _, err := client.DeleteMessage(ctx, deletion); err != nil {
			return err
		}
		fmt.Println("deleted", queue, *message.Body, *message.MessageId)
	}
	return nil
}
