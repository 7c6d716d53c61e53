// The public API. Only `connect` and the errors are values: the client makes all other objects.

export { connect } from './client.ts';
export * from './errors.ts';

export type { Client, ConnectOptions } from './client.ts';
export type { Abortable, Data } from './options.ts';
export type { Watch } from './watch.ts';

export type * from './locks/events.ts';
export type { Hold, Leadership, Lock, Permits, WaitOptions } from './locks/hold.ts';
export type { Job, JobOptions, JobRun } from './locks/job.ts';
export type { CampaignOptions, Session, SessionOptions } from './locks/session.ts';
export type { LockOptions, Locks, LockSource, RequestOptions, SemaphoreOptions } from './locks/source.ts';

export type { Consumer, ConsumerOptions, ReceiveOptions } from './queues/consumer.ts';
export type { Delivery, NackOptions, Origin, RejectOptions } from './queues/delivery.ts';
export type { MessageOptions } from './queues/message.ts';
export type { Producer, Published, PublishOptions } from './queues/producer.ts';
export type { Depth, Queue, QueueSettings, WorkOptions } from './queues/queue.ts';
export type { Schedule, ScheduleInfo, ScheduleSpec } from './queues/schedule.ts';
export type { SubscribeOptions, Subscription, Topic } from './queues/topic.ts';
export type { Handler } from './queues/worker.ts';

export type { Cache, CacheOptions, NamespaceSettings, NearCacheStats, PrefixOptions } from './cache/cache.ts';
export type * from './cache/entry.ts';
export type { Fenced } from './cache/fence.ts';
export type { Loader, LoadOptions } from './cache/load.ts';
export type * from './cache/transaction.ts';
