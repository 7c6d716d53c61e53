// The cases that every client passes. clients/conformance/README.md explains them.

import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { after, before, suite, test } from 'node:test';
import { connect } from '../src/index.ts';
import { breaksNodes, Run } from './conformance/run.ts';
import { Scope, type Step } from './conformance/step.ts';
import { Cluster } from './harness/cluster.ts';

/** Several elections on a busy machine. */
const REQUEST_TIMEOUT_MS = 20_000;
/** The cases with faults mostly wait for timeouts, so they are spread over clusters of their own. */
const FAULTY_CLUSTERS = 2;

const cases = globSync(join(import.meta.dirname, '../../conformance/*.json'))
  .sort()
  .flatMap((file) => {
    const named = Object.entries(JSON.parse(readFileSync(file, 'utf8')) as Record<string, Step[]>);
    return named.map(([title, steps]) => ({ title: `${basename(file, '.json')}: ${title}`, steps }));
  });
assert.ok(cases.length > 0, 'no cases were found');

function onOneCluster(name: string, concurrency: number, chosen: typeof cases): void {
  suite(name, { concurrency }, () => {
    let cluster: Cluster;
    before(async () => (cluster = await Cluster.start()));
    after(() => cluster[Symbol.asyncDispose]());
    for (const [number, { title, steps }] of chosen.entries()) {
      test(title, async () => {
        await using client = await connect({
          endpoints: cluster.description.endpoints,
          requestTimeout: REQUEST_TIMEOUT_MS,
        });
        await using run = new Run(cluster, new Scope(client, `case-${number}`));
        await run.steps(steps);
        assert.deepEqual([...run.tasks.keys()], []);
      });
    }
  });
}

suite('conformance', { concurrency: true }, () => {
  const { calm = [], faulty = [] } = Object.groupBy(cases, ({ steps }) => (breaksNodes(steps) ? 'faulty' : 'calm'));
  onOneCluster('without faults', 4, calm);
  for (let part = 0; part < FAULTY_CLUSTERS; part++) {
    const share = faulty.filter((_, at) => at % FAULTY_CLUSTERS === part);
    onOneCluster(`with faults, part ${part + 1}`, 1, share);
  }
});
