// Calls to the node that served this page.
//
// Signing in trades the token for a cookie that no script can read; the page keeps no secret.

/** Longer than the node itself waits for the cluster. */
const TIMEOUT_MS = 15_000;

/** The verbs that allow each verb, beside itself and `admin`. */
const WIDER = { read: ['consume', 'redrive', 'use'], publish: ['use'], consume: ['use'] };

let caller = { name: '' };
/** How far this machine's clock is behind the node's. */
let behindMs = 0;

/** Why a call was not done. `code` is that of gRPC; `no_answer`: the node itself cannot be reached. */
export class Fault extends Error {
  constructor(code, reason, message) {
    super(message);
    this.code = code;
    this.reason = reason;
  }

  /** True if a change may have been made all the same. */
  get isUnanswered() {
    return ['no_answer', 'deadline_exceeded'].includes(this.code) || ['NO_ANSWER', 'UNKNOWN_OUTCOME'].includes(this.reason);
  }

  /** True if it says nothing about what was asked for, such as that it is gone. */
  get isTransient() {
    return this.isUnanswered || ['unavailable', 'resource_exhausted'].includes(this.code);
  }
}

export async function signIn(token) {
  await call('login', { token });
  // A browser drops a cookie without a word.
  await whoAmI().catch((fault) => {
    throw fault.code === 'unauthenticated' ? new Error('The token is valid, but its cookie did not come back: allow cookies for this site, and check any proxy') : fault;
  });
}

export const signOut = () => call('logout');

/** Asks the node who calls, with which rules. The name is empty where it does not ask callers. */
export async function whoAmI(signal) {
  caller = await auth('WhoAmI', {}, signal);
  return caller;
}

export const isSignedIn = () => caller.name !== '';

/** Whether the caller's rules allow a verb on all these names, or without any, on some name. The node checks it again. */
export function may(service, verb, ...names) {
  const rules = (caller.rules ?? []).filter((rule) => ['*', service].includes(rule.service) && [verb, 'admin', ...(WIDER[verb] ?? [])].includes(rule.verb));
  const covers = (pattern, name) => (pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern);
  return rules.length > 0 && names.every((name) => rules.some((rule) => covers(rule.names, name)));
}

/** The time by the node's clock, to the second. */
export const now = () => Date.now() + behindMs;

/** Calls `name`, such as `lockstep.lock.v1.LockService/ListLocks`; its answer. */
export async function call(name, message = {}, signal = undefined) {
  const headers = { 'content-type': 'application/json' };
  const limit = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let answer;
  try {
    response = await fetch(`api/${name}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(message),
      signal: signal ? AbortSignal.any([signal, limit]) : limit,
    });
    answer = JSON.parse((await response.text()) || '{}');
  } catch {
    throw new Fault('no_answer', '', 'the node that served this page is not responding');
  }
  const date = Date.parse(response.headers.get('date') ?? '');
  // The header has no fractions of a second, so the middle of that second is the best guess.
  if (Math.abs(date - Date.now()) > 2_000) behindMs = date + 500 - Date.now();
  if (response.ok) return answer;
  throw new Fault(answer.code, answer.reason, answer.message);
}

/** Creates a `kind` of a service by the method `Create` or `Declare`. Both also succeed if it exists, so this looks first. */
export async function createNew(service, method, kind, message) {
  const found = await service(`Get${kind}`, { name: message.name }).catch((fault) => {
    if (fault.isTransient) throw new Error(fault.message);
  });
  if (found) throw new Error(`The ${kind.toLowerCase()} ${message.name} already exists. Nothing was changed`);
  await service(`${method}${kind}`, message);
  return 'Created.';
}

/** The method by which the caller can create a queue or namespace: the right to use a name is only enough to declare it. */
export const creation = (service, name) => (may(service, 'admin', name) ? 'Create' : 'Declare');

export const auth = (method, message, signal) => call(`lockstep.auth.v1.AuthService/${method}`, message, signal);
export const cluster = (method, message, signal) => call(`lockstep.cluster.v1.ClusterService/${method}`, message, signal);
export const sessionCall = (method, message, signal) => call(`lockstep.session.v1.SessionService/${method}`, message, signal);
export const locks = (method, message, signal) => call(`lockstep.lock.v1.LockService/${method}`, message, signal);
export const queues = (method, message, signal) => call(`lockstep.queue.v1.QueueService/${method}`, message, signal);
export const topics = (method, message, signal) => call(`lockstep.queue.v1.TopicService/${method}`, message, signal);
export const schedules = (method, message, signal) => call(`lockstep.queue.v1.ScheduleService/${method}`, message, signal);
export const cache = (method, message, signal) => call(`lockstep.cache.v1.CacheService/${method}`, message, signal);
export const diagnostics = (method, message, signal) => call(`lockstep.diagnostics.v1.DiagnosticsService/${method}`, message, signal);
/** A page of queues by name, with their current depths. */
export const queuePage = (message, signal) => call('queue-page', message, signal);
/** Totals of all queues with a prefix, and a page of them in any order. May be some seconds old. */
export const queueSummary = (message, signal) => call('queues', message, signal);
/** The start of a cached value, with its type and TTL. */
export const cachedValue = (message, signal) => call('value', message, signal);
