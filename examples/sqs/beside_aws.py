"""Connects to Lockstep in a pod that also calls AWS: `python beside_aws.py DIRECTORY`, with a user's Secret there.

No variable is set, so the pod's other clients keep their credentials, region and CAs.
"""

import sys
from pathlib import Path

import boto3

secret = Path(sys.argv[1])
sqs = boto3.client(
    "sqs",
    endpoint_url=(secret / "AWS_ENDPOINT_URL_SQS").read_text(),
    verify=str(secret / "ca.crt"),
    aws_session_token=(secret / "token").read_text(),
    aws_access_key_id="unused",
    aws_secret_access_key="unused",
    region_name="us-east-1",
)
url = sqs.create_queue(QueueName="uploads")["QueueUrl"]
sqs.send_message(QueueUrl=url, MessageBody="invoice.pdf")
