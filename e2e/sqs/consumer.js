// The consumers of workers.py: each notes the bodies of its messages in the file that DONE_FILE names.

import { appendFile } from 'node:fs/promises';
import { SQSClient } from '@aws-sdk/client-sqs';
import { Consumer } from 'sqs-consumer';

const CONSUMERS = 4;
const endpoint = process.env.AWS_ENDPOINT_URL;

for (let count = 0; count < CONSUMERS; count++) {
  const consumer = Consumer.create({
    queueUrl: `${endpoint}/000000000000/tasks`,
    sqs: new SQSClient({ endpoint }),
    batchSize: 10,
    visibilityTimeout: 8,
    heartbeatInterval: 2,
    waitTimeSeconds: 2,
    handleMessage: async (message) => {
      await appendFile(process.env.DONE_FILE, `${message.Body}\n`);
      return message;
    },
  });
  consumer.on('error', (error) => console.error(error.message));
  consumer.on('processing_error', (error) => console.error(error.message));
  consumer.start();
}
