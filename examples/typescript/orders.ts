// Takes an order from a queue, and counts it in the cache under a lock: Lockstep's gRPC interface through Connect.
// It talks to one node and retries nothing. docs/use/sdk.md says what a lasting client has to add.

import { readFileSync } from "node:fs";

import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";

import { CacheService } from "./gen/lockstep/cache/v1/cache_pb.js";
import { LockMode, LockService } from "./gen/lockstep/lock/v1/lock_pb.js";
import { QueueService } from "./gen/lockstep/queue/v1/queue_pb.js";
import { SessionService } from "./gen/lockstep/session/v1/session_pb.js";

const { LOCKSTEP_ENDPOINTS: endpoints, LOCKSTEP_CA: ca, LOCKSTEP_TOKEN_FILE: tokenFile } = process.env;
const baseUrl = `${ca ? "https" : "http"}://${endpoints?.split(",")[0] ?? "127.0.0.1:7400"}`;
const sessionManager = new Http2SessionManager(baseUrl, {}, ca ? { ca: readFileSync(ca) } : {});
/** Reads the token for each call, so that it can be rotated. */
const authenticate: Interceptor = (next) => (request) => {
  if (tokenFile) request.header.set("authorization", `Bearer ${readFileSync(tokenFile, "utf8").trim()}`);
  return next(request);
};
const transport = createGrpcTransport({ baseUrl, sessionManager, interceptors: [authenticate], defaultTimeoutMs: 30_000 });
const sessions = createClient(SessionService, transport);
const locks = createClient(LockService, transport);
const queues = createClient(QueueService, transport);
const cache = createClient(CacheService, transport);

/** Runs `work` under a lock, in a session of its own. The signal is aborted before anybody else can get the lock. */
async function withLock(name: string, work: (token: bigint, lost: AbortSignal) => Promise<void>): Promise<void> {
  const sent = performance.now();
  const { sessionId, sessionSecret, ttlMs } = await sessions.openSession({ ttlMs: 30_000n });
  const session = { sessionId, sessionSecret };
  // The lease counts from when the request was sent, less a margin for clocks. Longer work needs `keepAlive`.
  const lost = AbortSignal.timeout(Math.max(0, Math.floor(sent + 0.95 * Number(ttlMs) - performance.now())));
  try {
    const { grants } = await locks.acquire({
      ...session,
      serial: 1n,
      operation: { locks: [{ name, mode: LockMode.EXCLUSIVE }], wait: { wait: { case: "noWait", value: {} } } },
    });
    await work(grants[0].token, lost);
  } finally {
    await sessions.closeSession({ ...session, atOnce: true }); // releases the lock
  }
}

const [queue, namespace] = ["typescript-orders", "typescript-counts"];
await queues.declareQueue({ name: queue });
await cache.declareNamespace({ name: namespace });
const { results } = await queues.publish({ queue, messages: [{ data: Buffer.from("orders/42") }] });
if (results[0].result.case === "failure") throw new Error(results[0].result.value.message);

const { deliveries } = await queues.receive({ queue, waitMs: 20_000n });
for (const { message, receipt } of deliveries) {
  const order = new TextDecoder().decode(message?.data);
  await withLock(order, async (token, signal) => {
    const { value } = await cache.increment({ namespace, key: Buffer.from("shipped"), by: 1n }, { signal });
    console.log(`${order} is number ${value}, under token ${token}`);
    await withLock(order, async () => console.log("two holders")).catch((error: unknown) => {
      if (ConnectError.from(error).code !== Code.FailedPrecondition) throw error;
      console.log("a second holder is refused");
    });
  });
  const settled = await queues.settle({ queue, settlements: [{ receipt, verdict: { case: "ack", value: {} } }] });
  console.log(settled.results[0].failure?.message ?? "acknowledged");
}
sessionManager.abort();
