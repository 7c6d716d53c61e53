// The drill's BullMQ programs: bullmq_jobs.mjs worker|producer, with REDIS_URL set.

import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import { Queue, QueueEvents, Worker } from 'bullmq';

// Milliseconds for the last events, once their jobs have run. A job may have to stall first.
const EVENT_LIMIT = 60_000;
// A job that stalls becomes waiting and active again.
const IN_ORDER = /^((waiting )+active )+completed $/;

const { hostname, port, password, protocol, pathname } = new URL(process.env.REDIS_URL);
const tls = protocol === 'rediss:' ? {} : undefined;
const connection = { host: hostname, port: Number(port), password, tls, db: Number(pathname.slice(1)) };
const report = (error) => console.log(error.message);

const programs = {
  // Appends each job's number to the file `done`.
  async worker() {
    // By default, a job whose reply was lost waits for a minute, and fails the second time.
    const options = { connection, concurrency: 10, lockDuration: 15_000, stalledInterval: 5_000, maxStalledCount: 99 };
    new Worker('jobs', async (job) => appendFileSync('done', `${job.data.number}\n`), options).on('error', report);
  },

  // Adds a job for each line of the input. In the end, `results` has those whose events all came, and in order.
  async producer() {
    const queue = new Queue('jobs', { connection, streams: { events: { maxLen: 1_000_000 } } }).on('error', report);
    const events = new QueueEvents('jobs', { connection, lastEventId: '0' }).on('error', report);
    const heard = new Map();
    for (const name of ['waiting', 'active', 'completed']) {
      events.on(name, ({ jobId }) => heard.set(jobId, `${heard.get(jobId) ?? ''}${name} `));
    }
    for await (const line of createInterface({ input: process.stdin })) {
      // With its id, a job that is added again is ignored.
      const add = () => queue.add('note', { number: Number(line) }, { jobId: `job-${line}` });
      while (!(await add().catch(report))) await sleep(100);
    }
    const finished = [...new Set(readFileSync('done', 'utf8').split('\n').slice(0, -1))];
    const of = (number) => heard.get(`job-${number}`) ?? '';
    const end = Date.now() + EVENT_LIMIT;
    while (Date.now() < end && !finished.every((number) => of(number).includes('completed'))) await sleep(100);
    const isInOrder = (number) => IN_ORDER.test(of(number));
    for (const number of finished.filter((it) => !isInOrder(it))) console.log(`job ${number}: ${of(number)}`);
    writeFileSync('results', finished.filter(isInOrder).map((number) => `${number}\n`).join(''));
    process.exit(0);
  },
};

await programs[process.argv[2]]();
