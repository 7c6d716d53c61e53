// Clusters as a node would describe them. Each is what `api/...` answers, by the name of the call.

import { randomUUID } from 'node:crypto';

/** All times are before this one, so that pictures of the pages are always the same. */
export const NOW = Date.parse('2026-03-14T14:02:00Z');

export const GET_STATUS = 'lockstep.cluster.v1.ClusterService/GetStatus';
const AUTH = 'lockstep.auth.v1.AuthService';
const SESSION = 'lockstep.session.v1.SessionService';
const LOCK = 'lockstep.lock.v1.LockService';
const QUEUE = 'lockstep.queue.v1.QueueService';
const TOPIC = 'lockstep.queue.v1.TopicService';
const CACHE = 'lockstep.cache.v1.CacheService';
const DIAGNOSTICS = 'lockstep.diagnostics.v1.DiagnosticsService';

function diagnostics(namespace, queue) {
  const key = Buffer.from(namespace).toString('base64');
  const slow = { id: '1', atMs: String(NOW - 9_000), durationUs: '412000', kind: 'KIND_NAMESPACE', name: namespace, key, count: '1', script: 'c0ffee'.repeat(7).slice(2) };
  const client = { user: queue, clientAddress: '10.0.0.7:41522', clientName: queue, node: 'node-2' };
  const large = (kind, name, count, size) => ({ kind, name, key: kind === 'KIND_KEY' ? key : '', count, payloadBytes: String(size), memoryBytes: String(size) });
  const items = [large('KIND_KEY', namespace, '9000', 1 << 20), large('KIND_NAMESPACE', namespace, '12', 100 << 20), large('KIND_QUEUE', queue, '12000', 12 << 20), large('KIND_TENANT', 'shop', '0', 100 << 20)];
  return {
    [`${DIAGNOSTICS}/ListSlowRequests`]: { scripts: [{ ...slow, ...client, operation: 'evalsha' }], requests: [{ ...slow, ...client, operation: 'set' }], unansweredNodes: [] },
    [`${DIAGNOSTICS}/ListHottest`]: { items: [{ kind: 'KIND_KEY', name: namespace, key, perSecond: 8_400 }], unansweredNodes: ['node-3'] },
    [`${DIAGNOSTICS}/ListLargest`]: ({ kinds }) => ({ items: items.filter((one) => kinds?.includes(one.kind) ?? true), unansweredNodes: [], memoryBytes: String(200 << 20), lockMemoryBytes: String(1 << 20) }),
  };
}

/** What a call is refused with. */
export class Refused {
  constructor(status, code, reason, message) {
    this.status = status;
    this.answer = { code, reason, message };
  }
}

const SESSIONS = [
  ['1', { host: 'web-7f9c-x2x9v', process: 'checkout/1' }],
  ['2', { host: 'web-7f9c-8kq2d', process: 'checkout/1' }],
  ['3', { host: 'batch-0', process: 'nightly-report/17' }],
  ['4', { host: 'batch-1', process: 'invoice-export/8' }],
  ['12648430', {}],
];

const GIB = 2 ** 30;

function node(id, changes = {}) {
  return {
    nodeId: String(id),
    name: `node-${id}`,
    clientAddress: `10.0.${id}.4:7400`,
    peerAddress: `10.0.${id}.4:7401`,
    version: '0.1.0',
    reachable: true,
    ready: true,
    shardsLed: 3,
    shardsHeld: 9,
    zone: `zone-${'abc'[id - 1] ?? id}`,
    lifecycle: 'NODE_LIFECYCLE_ACTIVE',
    shardsPlaced: 9,
    notReady: '',
    diskLow: '',
    diskTotalBytes: String(100 * GIB),
    diskFreeBytes: String((69 - id) * GIB),
    resources: {
      memoryBytes: String(Math.round((2.1 + 0.3 * id) * GIB)),
      memoryLimitBytes: String(8 * GIB),
      memoryWatermarkBytes: String(5 * GIB),
      memoryLow: '',
      diskMinFreeBytes: String(2 * GIB),
    },
    security: {
      certificateSubject: `spiffe://example.org/lockstep/demo/node/node-${id}`,
      certificateExpiresAtMs: String(NOW + (id === 3 ? 3.5 : 61.5) * 86_400_000),
      authenticates: true,
      encryptionKeyId: '9c41e07a',
    },
    ...changes,
  };
}

function status(changes = {}) {
  const shard = (number) => ({
    shard: number,
    leader: String((number % 3) + 1),
    term: '4',
    replicas: ['1', '2', '3'].map((id) => ({ nodeId: id, voter: true, matchedIndex: '184467', lag: '0' })),
    lastIndex: String(184467 + 913 * number),
    committedIndex: String(184467 + 913 * number),
  });
  return {
    clusterId: '5f0c9a4e2b7d4c1f9e3a6b8d7c2e1f40',
    nodes: [node(1), node(2), node(3)],
    shards: Array.from({ length: 9 }, (_, number) => shard(number)),
    answeredBy: '1',
    revision: '27',
    obstacles: [],
    settled: true,
    replicationFactor: 3,
    lockShards: 8,
    clusterVersion: 6,
    availableClusterVersion: 0,
    ...changes,
  };
}

const holder = (id, mode, token, ago, changes = {}) => ({
  sessionId: id,
  owner: '~7',
  mode: `LOCK_MODE_${mode}`,
  token: String(token),
  holds: 1,
  sinceMs: String(NOW - ago * 1000),
  value: '',
  permits: 0,
  size: 0,
  ...changes,
});

const waiter = (id, mode, position, ago) => ({
  sessionId: id,
  owner: '~9',
  mode: `LOCK_MODE_${mode}`,
  upgrade: false,
  sinceMs: String(NOW - ago * 1000),
  position,
  permits: 0,
  size: 0,
});

const lock = (name, holders, waiters = []) => ({
  name,
  shard: 3,
  holders,
  waiters,
  waiterCount: waiters.length,
  holderCount: holders.length,
});

const LOCKS = [
  lock('election/scheduler', [holder('3', 'LEAD', 12, 187_000, { value: btoa('batch-0:9000') })], [waiter('4', 'LEAD', 1, 186_990)]),
  lock('licences/pdf', [
    holder('1', 'SEMAPHORE', 4711, 3, { permits: 1, size: 5 }),
    holder('2', 'SEMAPHORE', 4712, 2, { permits: 2, size: 5 }),
  ]),
  lock('migrate/schema', [holder('4', 'EXCLUSIVE', 33, 754)], [waiter('1', 'EXCLUSIVE', 1, 121), waiter('2', 'SHARED', 2, 64)]),
  lock('orders/41', [holder('1', 'EXCLUSIVE', 90211, 1)]),
  lock('orders/42', [holder('2', 'EXCLUSIVE', 90307, 0.4)], [waiter('1', 'EXCLUSIVE', 1, 0.2)]),
  lock('reports/daily', [holder('3', 'SHARED', 871, 42), holder('12648430', 'SHARED', 872, 40, { owner: 'reader' })]),
];

const HOUR = 3_600_000;

/** An hourly job. Its last begun and completed periods started so many hours before the current one. */
function job(name, begun, completed) {
  const start = (hours) => NOW - (NOW % HOUR) - hours * HOUR;
  const [completedMs, dueMs] = completed === undefined ? [0, start(begun)] : [start(completed), start(completed) + HOUR];
  return { name, size: 0, periodMs: String(HOUR), begunMs: String(start(begun)), completedMs: String(completedMs), dueMs: String(dueMs) };
}

const RECORDS = [
  job('billing/export', 3),
  job('cleanup', 0, 0),
  job('digest', -24, -24),
  { name: 'licences/pdf', size: 5, periodMs: '0', begunMs: '0', completedMs: '0', dueMs: '0' },
  job('migrate/schema', 0, 1),
];

const wait = (id, name, holderId) => ({
  sessionId: id,
  owner: '~7',
  name,
  shard: 2,
  holderSessionId: holderId,
  holderOwner: '~7',
  token: '55',
});

const DEADLOCKS = [
  {
    atMs: String(NOW - 3_600_000),
    victimSessionId: '2',
    victimOwner: '~7',
    name: 'accounts/17',
    words: '',
    cycle: [wait('1', 'accounts/23', '2'), wait('2', 'accounts/17', '1')],
  },
  {
    atMs: String(NOW - 90_000_000),
    victimSessionId: '4',
    victimOwner: '~7',
    name: 'stock/a',
    words: '',
    cycle: [wait('1', 'stock/b', '3'), wait('3', 'stock/c', '4'), wait('4', 'stock/a', '1')],
  },
];

const queue = (name, numbers, changes = {}) => {
  const [ready, inFlight, delayed, dead, oldestAgeMs, consumers] = numbers;
  const published = 1_204_332 + ready;
  return {
    name,
    partitions: 4,
    paused: false,
    ready,
    inFlight,
    delayed,
    dead,
    moving: 0,
    bytes: (ready + inFlight + delayed + dead) * 812,
    consumers,
    oldestAgeMs,
    published,
    acknowledged: published - ready - inFlight - delayed - dead,
    ...changes,
  };
};

const QUEUES = [
  queue('audit', [0, 0, 0, 0, 0, 2]),
  queue('mails', [12, 64, 180, 0, 4_200, 3]),
  queue('mails/dead', [0, 0, 0, 17, 0, 0]),
  queue('orders/created', [18_402, 512, 0, 3, 412_000, 8]),
  queue('orders/paid', [3, 21, 0, 0, 900, 8]),
  queue('thumbnails', [4_031, 0, 0, 0, 7_260_000, 0], { paused: true }),
];

const SETTINGS = {
  partitions: 4,
  visibilityMs: '30000',
  maxDeliveries: 16,
  deadLetterQueue: 'mails/dead',
  singleActiveConsumer: false,
  paused: false,
  maxLength: '0',
  maxBytes: '0',
  overflow: 'OVERFLOW_REJECT',
  maxMessageBytes: 1048576,
  idWindowMs: '300000',
  maxInFlight: 4096,
};

const partition = (number) => ({
  partition: number,
  shard: number + 2,
  ready: String(4600 + number),
  delayed: '0',
  inFlight: '128',
  dead: number === 2 ? '3' : '0',
  moving: '0',
  bytes: String(3_737_000 + 9000 * number),
  consumers: '8',
  oldestAgeMs: String(412_000 - 31_000 * number),
  totals: {},
});

const namespace = (name, changes = {}) => ({
  name,
  settings: {
    writePolicy: 'WRITE_POLICY_BACK',
    writeBackDelayMs: '0',
    defaultTtlMs: '0',
    maxValueBytes: 1048576,
    maxBytes: '0',
    ...changes,
  },
  revision: '1',
  manager: '',
});

const NAMESPACES = [
  namespace('flags'),
  namespace('presence', { writePolicy: 'WRITE_POLICY_BACK_LOCAL', defaultTtlMs: '30000' }),
  namespace('sessions', { defaultTtlMs: '86400000' }),
];

const base64 = (words) => Buffer.from(words).toString('base64');
const PNG = Buffer.from('89504e470d0a1a0a0000000d49484452000000400000004008060000', 'hex');

/** Keys with their values and TTLs. An object is a hash. */
const KEYS = [
  ['avatar:1042', PNG, 0],
  ['cart:1042', { 'sku-7731': '2', 'sku-9920': '1' }, 3_400_000],
  ['report:2026', 'x'.repeat(3 << 20), 0],
  ['user:1042', '{"id":9007199254740993,"name":"Ada Lovelace","roles":["admin"],"theme":"dark"}', 81_000_000],
  ['user:1043', '{"id":1043,"name":"Alan Turing","roles":[]}', 43_000_000],
  [Buffer.from([0xff, 0, 1]), 'binary key', 0],
];

const isHash = (value) => value.constructor === Object;

function cacheCalls(keys) {
  const size = (value) => (isHash(value) ? 26 : value.length);
  return {
    [`${CACHE}/Scan`]: ({ prefix }) => ({
      entries: keys
        .filter(([key]) => String(key).startsWith(atob(prefix)))
        .map(([key, value, ttlMs]) => ({ key: base64(key), ttlMs: String(ttlMs), valueBytes: String(size(value)), kind: isHash(value) ? 'VALUE_KIND_HASH' : 'VALUE_KIND_STRING' })),
      nextPageToken: '',
    }),
    [`${CACHE}/GetElements`]: (asked) => {
      const [, hash, ttlMs] = keys.find(([key]) => base64(key) === asked.key);
      const elements = Object.entries(hash).map(([field, value]) => ({ field: base64(field), value: base64(value), score: 0 }));
      return { kind: 'VALUE_KIND_HASH', length: String(elements.length), elements, ttlMs: String(ttlMs) };
    },
    value: (asked) => {
      const [, value, ttlMs] = keys.find(([key]) => base64(key) === asked.key) ?? [];
      if (!value) return {};
      if (isHash(value)) return { found: { isCollection: true } };
      return { found: { value: base64(value.slice(0, 64 << 10)), bytes: size(value), ttlMs, version: { term: '4', grant: '18', sequence: '2' } } };
    },
  };
}

const excerpt = (partition, sequence, data, deadReason, changes, message) => ({
  peeked: { partition, sequence, state: 'MESSAGE_STATE_DEAD', attempts: 0, ageMs: '412000', message: { data: base64(data), ...message }, ...changes },
  dataBytes: data.length,
  deadReason,
});

const MESSAGES = [
  excerpt(2, '17', '{"to": "ada@example.com", "template": "welcome"}', 'MAX_DELIVERIES', { attempts: 16, lastError: 'SMTP 550: mailbox unavailable' }, { key: 'ada', id: 'signup-1042', headers: { tenant: 'acme', type: 'welcome' } }),
  excerpt(0, '94', PNG, 'REJECTED', { attempts: 1, ageMs: '95000', lastError: 'not JSON' }),
  excerpt(2, '18', '<b onclick="window.hit=1">hello</b>', '', { state: 'MESSAGE_STATE_READY', ageMs: '900' }),
];

const CONSUMERS = [
  { consumerId: '1', inFlight: '256', client: { address: '10.0.7.21:51834', user: 'mailer', node: 'node-1', ageMs: '8100000', polls: false, prefetch: 256 } },
  { consumerId: '2', inFlight: '246', client: { address: '10.0.7.22:40112', user: 'mailer', node: 'node-3', ageMs: '420000', polls: true, prefetch: 0 } },
  { consumerId: '3', inFlight: '10' },
];

const TOPICS = [{ name: 'orders', manager: '', subscriptions: [{ queue: 'audit', filter: {} }, { queue: 'orders/paid', filter: { status: 'paid' } }] }];

const rule = (service, verb, names) => ({ service, verb, names });

const USERS = [
  { name: 'ops', roles: [], rules: [rule('*', 'admin', '*')], tokens: [{ id: '5e0b7c21d94a8f36', expiresAtMs: '0' }], manager: '' },
  { name: 'orders', roles: ['shop'], rules: [], tokens: [{ id: 'a17f03c86be2d450', expiresAtMs: String(NOW + 86_400_000) }], manager: 'SyncUser shop/orders' },
];

/** A page of queues, as the node makes it. */
function table(rows, { prefix = '', order = 'name', skip = 0, rows: most = 0 }) {
  const found = rows.filter((row) => row.name.startsWith(prefix));
  const sorted = order === 'name' ? found : found.toSorted((one, other) => other[order] - one[order]);
  const sum = (what) => found.reduce((all, row) => all + row[what], 0);
  const names = ['ready', 'inFlight', 'delayed', 'dead', 'moving', 'bytes', 'consumers', 'published', 'acknowledged'];
  return {
    rows: sorted.slice(skip, skip + most),
    found: found.length,
    all: {
      ...Object.fromEntries(names.map((name) => [name, sum(name)])),
      oldestAgeMs: Math.max(0, ...found.map((row) => row.oldestAgeMs)),
    },
    silentShards: [],
    ageMs: 0,
  };
}

function page(rows, { prefix = '', pageSize = 100, pageToken = '' }) {
  const found = rows.filter((row) => row.name.startsWith(prefix) && row.name > pageToken);
  return { rows: found.slice(0, pageSize), next: found.length > pageSize ? found[pageSize - 1].name : '' };
}

function cluster({ locks = LOCKS, records = RECORDS, queues = QUEUES, sessions = SESSIONS, deadlocks = DEADLOCKS, namespaces = NAMESPACES, keys = KEYS, topics = TOPICS, ...of } = {}) {
  const info = ([sessionId, labels]) => ({
    sessionId,
    ttlMs: '10000',
    epoch: '1',
    priority: 0,
    labels,
    openedAtMs: String(NOW - 7_000_000),
    shards: [3],
    ending: false,
  });
  const missing = new Refused(404, 'not_found', 'NOT_FOUND', 'there is no such thing');
  return {
    [GET_STATUS]: status(of),
    'lockstep.cluster.v1.ClusterService/TransferLeaders': ({ nodeId }) => (nodeId === '2' ? { transferred: [1, 4], kept: [7] } : missing),
    [`${AUTH}/WhoAmI`]: { name: '' },
    [`${AUTH}/ListUsers`]: { users: USERS },
    [`${AUTH}/ListRoles`]: { roles: [{ name: 'shop', rules: [rule('lock', 'use', 'orders/*'), rule('queue', 'use', 'mails')] }] },
    [`${AUTH}/ListQuotas`]: {
      quotas: [
        { tenant: 'search', memoryBytes: String(64 << 20), manager: '' },
        { tenant: 'shop', memoryBytes: String(256 << 20), usedMemoryBytes: String(100 << 20), manager: 'SyncCluster' },
      ],
    },
    [`${LOCK}/ListLocks`]: (asked) => {
      const { rows, next } = page(locks, asked);
      return { locks: rows, nextPageToken: next };
    },
    [`${LOCK}/ListLockRecords`]: (asked) => {
      const { rows, next } = page(records, asked);
      return { records: rows, nextPageToken: next };
    },
    [`${LOCK}/GetLock`]: ({ name }) => ({ lock: locks.find((one) => one.name === name) ?? lock(name, []) }),
    [`${SESSION}/ListSessions`]: { sessions: sessions.map(info), nextPageToken: '' },
    [`${LOCK}/GetSession`]: ({ sessionId }) => {
      const found = sessions.find(([id]) => id === sessionId);
      const has = (one) => one.sessionId === sessionId;
      const own = locks.filter((one) => one.holders.some(has) || one.waiters.some(has));
      return found ? { session: info(found), locks: own, moreLocks: false } : missing;
    },
    [`${LOCK}/ListDeadlocks`]: { deadlocks, count: String(deadlocks.length) },
    ...diagnostics(namespaces[0]?.name ?? 'flags', queues[0]?.name ?? 'mails'),
    queues: (asked) => table(queues, asked),
    'queue-page': ({ prefix, after, rows }) => ({ ...page(queues, { prefix, pageSize: rows, pageToken: after }), silentShards: [] }),
    [`${QUEUE}/ListConsumers`]: { consumers: CONSUMERS, truncated: false },
    [`${TOPIC}/ListTopics`]: { topics, nextPageToken: '' },
    [`${TOPIC}/GetTopic`]: ({ name }) => ({ topic: topics.find((one) => one.name === name) }),
    ...cacheCalls(keys),
    [`${QUEUE}/GetQueue`]: ({ name }) =>
      queues.some((one) => one.name === name)
        ? { queue: { name, settings: SETTINGS, revision: '1', manager: '' }, partitions: [0, 1, 2, 3].map(partition) }
        : missing,
    [`${QUEUE}/PeekQueue`]: ({ deadOnly }) => ({ messages: MESSAGES.filter((one) => one.deadReason || !deadOnly), nextPageToken: '' }),
    [`${QUEUE}/Publish`]: { results: [{ stored: { partition: 2, sequence: '18' } }] },
    [`${QUEUE}/Purge`]: { messages: '12' },
    [`${CACHE}/ListNamespaces`]: (asked) => {
      const { rows, next } = page(namespaces, asked);
      return { namespaces: rows, nextPageToken: next };
    },
    [`${CACHE}/GetNamespace`]: ({ name }) => ({ namespace: namespaces.find((one) => one.name === name), keys: '12044', bytes: '9381223' }),
    [`${CACHE}/GetActivity`]: {
      node: of.nodes?.[0].name ?? 'node-1',
      hits: '9120334',
      misses: '104210',
      writes: '230019',
      writeBacks: '48120',
      recalls: '30411',
      evictions: '0',
      lines: [
        { state: 'LINE_STATE_MODIFIED', keys: '3' },
        { state: 'LINE_STATE_EXCLUSIVE', keys: '18201' },
        { state: 'LINE_STATE_SHARED', keys: '40212' },
        { state: 'LINE_STATE_INVALID', keys: '12' },
      ],
      bytes: '61203441',
    },
    [`${CACHE}/Inspect`]: {
      shard: 5,
      home: 'node-3',
      version: { term: '4', grant: '18', sequence: '2' },
      hasValue: true,
      valueBytes: '78',
      lines: ['node-1', 'node-2', 'node-3'].map((name, place) => ({
        node: name,
        state: place === 2 ? 'LINE_STATE_INVALID' : 'LINE_STATE_SHARED',
        directory: place === 2 ? 'LINE_STATE_INVALID' : 'LINE_STATE_SHARED',
      })),
    },
  };
}

/** As somebody sees it who has signed in. */
export const signedIn = (of, name = 'ops', rules = [rule('*', 'admin', '*')]) => ({ ...of, [`${AUTH}/WhoAmI`]: { name, rules } });

const away = (id) => node(id, { reachable: false, ready: false, shardsHeld: 0, shardsLed: 0, security: undefined, resources: undefined, diskTotalBytes: '0', diskFreeBytes: '0' });

/** Names that would do something if they were taken for HTML, a path or a pattern. */
const HOSTILE = [
  '<img src=x onerror="window.hit=1">',
  '"><script>window.hit=1</script>',
  "'; window.hit=1; //",
  '${window.hit=1}',
  'javascript:window.hit=1',
  '../../metrics?a=b&c#d',
  'safe\u202egnp.exe',
  'x'.repeat(512),
];

function hostile() {
  const sessions = HOSTILE.map((name, place) => [String(place + 1), { host: name, process: name, [name]: name }]);
  const locks = HOSTILE.map((name, place) => {
    const id = String(place + 1);
    return lock(name, [holder(id, 'EXCLUSIVE', 1, 1, { owner: name, value: btoa(unescape(encodeURIComponent(name))) })], [{ ...waiter(id, 'SHARED', 1, 1), owner: name }]);
  });
  const deadlocks = HOSTILE.slice(0, 2).map((name) => ({
    ...DEADLOCKS[0],
    name,
    words: name,
    cycle: [{ ...wait('1', name, '2'), owner: name }, { ...wait('2', name, '1'), owner: name }],
  }));
  const [name] = HOSTILE;
  const security = { ...node(1).security, certificateSubject: name, encryptionKeyId: name };
  const health = { problems: [{ kind: 'HEALTH_PROBLEM_KIND_DAMAGE', message: `${name} is damaged` }] };
  const bad = (id) => ({ name: HOSTILE[id], zone: name, version: name, clientAddress: name, notReady: name, ready: false, diskLow: name, health, security });
  const of = cluster({
    locks,
    records: HOSTILE.map((one) => job(one, 0)),
    sessions,
    deadlocks,
    queues: HOSTILE.map((one) => queue(one, [1, 1, 1, 1, 1, 1])),
    namespaces: HOSTILE.map((one) => namespace(one)),
    keys: [...HOSTILE.map((one) => [one, one, 0]), ['hash', { [name]: name }, 0]],
    topics: [{ name, manager: name, subscriptions: HOSTILE.map((queue) => ({ queue, filter: { [name]: name } })) }],
    nodes: [node(1, bad(0)), node(2, bad(1)), node(3, bad(2))],
    obstacles: HOSTILE,
    clusterId: name,
  });
  const settings = { ...SETTINGS, deadLetterQueue: name, overflow: name };
  of[`${QUEUE}/GetQueue`] = ({ name: asked }) => ({ queue: { name: asked, settings, revision: '1', manager: name }, partitions: [] });
  of[`${CACHE}/Inspect`] = { ...of[`${CACHE}/Inspect`], home: name, lines: [{ node: name, state: name, directory: name }] };
  of[`${QUEUE}/ListConsumers`] = { consumers: [{ ...CONSUMERS[0], client: { ...CONSUMERS[0].client, address: name, user: name, node: name } }] };
  const message = { key: name, id: name, contentType: name, headers: { [name]: name } };
  of[`${QUEUE}/PeekQueue`] = { messages: [excerpt(0, '1', name, name, { lastError: name, origin: { queue: name } }, message)] };
  const rules = [rule(name, name, name)];
  of[`${AUTH}/ListUsers`] = { users: HOSTILE.map((one) => ({ name: one, roles: HOSTILE, rules, tokens: [{ id: name, expiresAtMs: '0' }], manager: name })) };
  of[`${AUTH}/ListRoles`] = { roles: [{ name, rules }] };
  of[`${AUTH}/ListQuotas`] = { quotas: HOSTILE.map((tenant) => ({ tenant, memoryBytes: '1048576', usedMemoryBytes: '0', manager: name })) };
  return signedIn(of, name);
}

export const HOSTILE_NAMES = HOSTILE;

const refused = new Refused(403, 'permission_denied', 'PERMISSION_DENIED', '"orders" may not read everything of the cluster service');

export const fixtures = {
  healthy: cluster(),
  /** One node is away: its leads have moved. */
  degraded: cluster({
    nodes: [node(1, { shardsLed: 6 }), node(2), away(3)],
    shards: status().shards.map((shard) => (shard.leader === '3' ? { ...shard, leader: '1', term: '5' } : shard)),
    settled: false,
  }),
  /** Two of three are away. */
  lost: {
    ...cluster({ nodes: [node(1), away(2), away(3)], settled: false }),
    ...Object.fromEntries(
      [`${LOCK}/ListLocks`, `${LOCK}/ListLockRecords`, `${SESSION}/ListSessions`, `${LOCK}/ListDeadlocks`, 'queues', 'queue-page', `${TOPIC}/ListTopics`, `${CACHE}/ListNamespaces`].map((name) => [
        name,
        new Refused(503, 'unavailable', 'NO_LEADER', 'no leader of shard 0 can be reached; try again'),
      ]),
    ),
  },
  /** A fourth node gets its share, and another one is emptied. */
  moving: cluster({
    nodes: [node(1), node(2), node(3, { lifecycle: 'NODE_LIFECYCLE_DRAINING', shardsPlaced: 5 }), node(4, { shardsPlaced: 4, shardsLed: 0 })],
    shards: status().shards.map((shard) =>
      shard.shard % 4 === 1 ? { ...shard, replicas: [...shard.replicas, { nodeId: '4', voter: false, matchedIndex: '100', lag: '18210' }] } : shard,
    ),
    settled: false,
  }),
  empty: cluster({ locks: [], records: [], queues: [], sessions: [], deadlocks: [], namespaces: [], topics: [] }),
  hostile: hostile(),
  many: cluster({
    locks: Array.from({ length: 10_000 }, (_, place) => lock(`orders/${String(place).padStart(5, '0')}`, [holder('1', 'EXCLUSIVE', place, 5)])),
    queues: Array.from({ length: 10_000 }, (_, place) => queue(`tenant/${String(place).padStart(5, '0')}`, [(place * 7919) % 10_007, 1, 0, 0, 100, 1])),
  }),
  /** The caller may use locks only. */
  limited: { ...cluster(), [GET_STATUS]: refused, queues: refused, 'queue-page': refused, [`${CACHE}/GetActivity`]: refused, [`${CACHE}/ListNamespaces`]: refused },
};

/** A token that no other run has. */
export const TOKEN = `orders.${randomUUID()}`;

/** Asks who calls. */
export const guarded = (of) => (token) =>
  token === TOKEN
    ? { ...signedIn(of), login: {}, logout: {} }
    : new Refused(401, 'unauthenticated', 'UNAUTHENTICATED', token ? 'the token is not known here' : 'you did not say who you are');
