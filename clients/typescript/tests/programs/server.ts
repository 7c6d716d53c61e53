// An Express server whose endpoint makes a directory inside a lock. That fails if another request is inside too.

import { mkdir, rmdir } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import express from 'express';
import { connect } from '../../src/index.ts';

const [address, directory = ''] = process.argv.slice(2);
const client = await connect(address);

const app = express().post('/orders/:id', async (request, response) => {
  await using lock = await client.lock(`orders/${request.params.id}`);
  await mkdir(join(directory, request.params.id));
  await rmdir(join(directory, request.params.id));
  response.send(`${request.params.id}:${lock.token}`);
});
const server = app.listen(0, '127.0.0.1', () => console.log((server.address() as AddressInfo).port));
