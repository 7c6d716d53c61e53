//! Which calls the console makes.
//!
//! Invariant: for everybody, only what neither changes anything nor shows what messages and values contain.

use tonic::Code;

use crate::{
    error::{fault::Fault, reason::Reason},
    frontend::http::gateway::refusal::excerpt,
};

const AUTH: &str = "lockstep.auth.v1.AuthService";
pub(super) const CLUSTER: &str = "lockstep.cluster.v1.ClusterService";
const SESSION: &str = "lockstep.session.v1.SessionService";
const LOCK: &str = "lockstep.lock.v1.LockService";
const QUEUE: &str = "lockstep.queue.v1.QueueService";
const TOPIC: &str = "lockstep.queue.v1.TopicService";
const SCHEDULE: &str = "lockstep.queue.v1.ScheduleService";
pub(super) const CACHE: &str = "lockstep.cache.v1.CacheService";
pub(super) const DIAGNOSTICS: &str = "lockstep.diagnostics.v1.DiagnosticsService";

/// Methods by service.
type Methods = &'static [(&'static str, &'static [&'static str])];

/// For everybody who reaches the console.
const FOR_ALL: Methods = &[
    (AUTH, &["ListQuotas", "ListRoles", "ListUsers", "WhoAmI"]),
    (CLUSTER, &["GetStatus"]),
    (
        DIAGNOSTICS,
        &["ListHottest", "ListLargest", "ListSlowRequests"],
    ),
    (
        LOCK,
        &[
            "GetLock",
            "GetSession",
            "ListDeadlocks",
            "ListLockRecords",
            "ListLocks",
        ],
    ),
    (SESSION, &["ListSessions"]),
    (QUEUE, &["GetQueue", "ListConsumers", "ListQueues"]),
    (TOPIC, &["GetTopic", "ListTopics"]),
    (SCHEDULE, &["ListSchedules"]),
    (
        CACHE,
        &["GetActivity", "GetNamespace", "Inspect", "ListNamespaces"],
    ),
];
/// Only where callers say who they are.
const FOR_KNOWN: Methods = &[
    (CLUSTER, &["ActivateNode", "DrainNode", "TransferLeaders"]),
    (SESSION, &["CloseSession"]),
    (
        SCHEDULE,
        &[
            "DeleteSchedule",
            "PauseSchedule",
            "PutSchedule",
            "ResumeSchedule",
        ],
    ),
    (
        QUEUE,
        &[
            "CancelDelayed",
            "CreateQueue",
            "DeclareQueue",
            "DeleteDeadLetter",
            "DeleteQueue",
            "Peek",
            "PeekQueue",
            "Publish",
            "Purge",
            "PurgeDeadLetters",
            "Redrive",
            "RedriveDeadLetter",
            "UpdateQueue",
        ],
    ),
    (
        TOPIC,
        &[
            "CreateTopic",
            "DeleteTopic",
            "Publish",
            "Subscribe",
            "Unsubscribe",
        ],
    ),
    (
        CACHE,
        &[
            "CreateNamespace",
            "DeclareNamespace",
            "Delete",
            "DeleteNamespace",
            "Get",
            "GetElements",
            "Put",
            "Scan",
            "Touch",
            "UpdateNamespace",
        ],
    ),
];

/// What a call is to the console.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    Look,
    Action,
}

pub(super) fn offer(service: &str, method: &str, asks_who_calls: bool) -> Result<Offer, Fault> {
    let lists = |methods: Methods| {
        methods
            .iter()
            .any(|(name, methods)| *name == service && methods.contains(&method))
    };
    if lists(FOR_ALL) {
        Ok(Offer::Look)
    } else if !lists(FOR_KNOWN) {
        let asked = excerpt(&format!("{service}/{method}"));
        let words = format!("{asked}: the console does not offer this call");
        Err(Fault::new(Code::Unimplemented, Reason::NotOffered, words))
    } else if asks_who_calls {
        Ok(Offer::Action)
    } else {
        let words =
            "the console does this only with authentication: set auth_dir, or use lockstepctl";
        Err(Fault::new(
            Code::PermissionDenied,
            Reason::CallersUnknown,
            words,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Declaration, Verb},
        service::{
            accounts::entry::Accounts,
            admin::entry::Admin,
            cache::entry::Caches,
            diagnostics::entry::Diagnostics,
            locks::entry::{Locks, Sessions},
            queues::{entry::Queues, topics::entry::Topics},
            schedules::entry::Schedules,
        },
    };

    #[test]
    fn all_that_is_offered_exists_and_strangers_only_look() {
        let declared: Vec<&Declaration> = [
            Accounts::DECLARATIONS,
            Admin::DECLARATIONS,
            Caches::DECLARATIONS,
            Diagnostics::DECLARATIONS,
            Locks::DECLARATIONS,
            Queues::DECLARATIONS,
            Schedules::DECLARATIONS,
            Sessions::DECLARATIONS,
            Topics::DECLARATIONS,
        ]
        .concat();
        for (offered, only_looks) in [(FOR_ALL, true), (FOR_KNOWN, false)] {
            for (service, methods) in offered {
                for method in *methods {
                    let rpc = declared
                        .iter()
                        .find(|it| it.path == format!("{service}/{method}"));
                    let looks = Verb::Read.includes(rpc.expect(method).verb);
                    assert!(looks || !only_looks, "{service}/{method}");
                }
            }
        }
    }
}
