"""Sends and receives with boto3. Nothing here knows of Lockstep: AWS_ENDPOINT_URL_SQS says where the queue is."""

import os

import boto3

# Before 1.28, boto3 does not read this variable by itself, and would call Amazon.
sqs = boto3.client("sqs", endpoint_url=os.environ["AWS_ENDPOINT_URL_SQS"])
url = sqs.create_queue(QueueName="orders")["QueueUrl"]
for number in range(3):
    sqs.send_message(QueueUrl=url, MessageBody=f"order {number}")

while messages := sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=2).get("Messages"):
    for message in messages:
        print("handled", message["Body"])
        sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
