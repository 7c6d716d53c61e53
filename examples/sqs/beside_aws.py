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
    aws_access_key_id=(secret / "AWS_ACCESS_KEY_ID").read_text(),
    aws_secret_access_key=(secret / "AWS_SECRET_ACCESS_KEY").read_text(),
    region_name="us-east-1",
)
url = sqs.create_queue(QueueName="uploads")["QueueUrl"]
sqs.send_message(QueueUrl=url, MessageBody="invoice.pdf")
