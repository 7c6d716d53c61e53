"""Sends and receives with boto3. Nothing here knows of Lockstep: AWS_ENDPOINT_URL_SQS says where the queue is."""

import boto3

sqs = boto3.client("sqs")
url = sqs.create_queue(QueueName="orders")["QueueUrl"]
for number in range(3):
    sqs.send_message(QueueUrl=url, MessageBody=f"order {number}")

while messages := sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=2).get("Messages"):
    for message in messages:
        print("handled", message["Body"])
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
