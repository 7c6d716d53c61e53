//! What each call needs: of which service it is, what it does, and where the names are that it is about.
//!
//! Invariant: every method of every service for clients is declared, and every declared place exists. A node in which
//! that is not so does not start.

use std::{collections::HashMap, sync::Arc};

use lockstep_model::rule::{Service, Verb};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor, MethodDescriptor};

/// Which names a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// Those in these fields. With a `*` after it, all names that begin with what is in the field. If the message has
    /// none of them, everything.
    In(&'static [&'static str]),
    /// None: the caller's own session, or figures without names.
    None,
    /// Everything that the service has.
    All,
    /// Its handler asks [`super::Access`]: for the name of a new session's owner, or about each message of a stream,
    /// which is answered by itself.
    ByHandler,
    /// Whoever is known may do it.
    Anything,
}

use Names::{All, Anything, ByHandler, In, None as Nothing};
use Verb::{Admin, Read, Use};

type Method = (&'static str, Verb, Names);
type Methods = &'static [Method];

const OPEN_SESSION: Method = ("OpenSession", Use, ByHandler);
const KEEP_ALIVE: Method = ("KeepAlive", Use, Nothing);
const CLOSE_SESSION: Method = ("CloseSession", Use, Nothing);
const LIST_SESSIONS: Method = ("ListSessions", Read, All);

const SESSIONS: Methods = &[OPEN_SESSION, KEEP_ALIVE, CLOSE_SESSION, LIST_SESSIONS];
const LOCK: Methods = &[
    ("GetSession", Read, All),
    ("Session", Use, ByHandler),
    ("Sessions", Use, ByHandler),
    ("Acquire", Use, In(&["operation.locks.name"])),
    ("Abandon", Use, In(&["names"])),
    ("Release", Use, In(&["operation.name"])),
    ("Renew", Use, In(&["operation.name"])),
    ("Upgrade", Use, In(&["operation.name"])),
    ("Downgrade", Use, In(&["operation.name"])),
    ("Proclaim", Use, In(&["operation.name"])),
    ("Validate", Read, In(&["name"])),
    ("GetLock", Read, In(&["name"])),
    ("ListLocks", Read, In(&["prefix*"])),
    ("Watch", Read, In(&["name", "prefix*"])),
    ("ListDeadlocks", Read, All),
    // The first release's twins of the session calls.
    OPEN_SESSION,
    KEEP_ALIVE,
    CLOSE_SESSION,
    LIST_SESSIONS,
];
const QUEUE: Methods = &[
    (
        "CreateQueue",
        Admin,
        In(&["name", "settings.dead_letter_queue"]),
    ),
    (
        "UpdateQueue",
        Admin,
        In(&["name", "settings.dead_letter_queue"]),
    ),
    ("DeleteQueue", Admin, In(&["name"])),
    ("GetQueue", Read, In(&["name"])),
    ("ListQueues", Read, All),
    ("Publish", Use, In(&["queue"])),
    ("PublishStream", Use, ByHandler),
    ("CloseProducer", Use, In(&["queue"])),
    ("Consume", Use, ByHandler),
    ("Receive", Use, In(&["queue"])),
    ("Settle", Use, In(&["queue"])),
    ("Peek", Read, In(&["queue"])),
    ("Purge", Admin, In(&["queue"])),
    ("Redrive", Admin, In(&["queue"])),
    ("RedriveDeadLetter", Admin, In(&["queue"])),
    ("DeleteDeadLetter", Admin, In(&["queue"])),
    ("PurgeDeadLetters", Admin, In(&["queue"])),
];
const CACHE: Methods = &[
    ("CreateNamespace", Admin, In(&["name"])),
    ("UpdateNamespace", Admin, In(&["name"])),
    ("DeleteNamespace", Admin, In(&["name"])),
    ("GetNamespace", Read, In(&["name"])),
    ("ListNamespaces", Read, All),
    ("Get", Read, In(&["namespace"])),
    ("Put", Use, In(&["namespace"])),
    ("Delete", Use, In(&["namespace"])),
    ("Increment", Use, In(&["namespace"])),
    ("Touch", Use, In(&["namespace"])),
    ("Execute", Read, ByHandler),
    ("ExecuteStream", Read, ByHandler),
    ("Borrow", Read, ByHandler),
    ("Scan", Read, In(&["namespace"])),
    ("Watch", Read, In(&["namespace"])),
    ("Inspect", Read, In(&["namespace"])),
    ("GetActivity", Read, Nothing),
];
const CLUSTER: Methods = &[
    ("GetStatus", Read, All),
    ("WatchPlacement", Read, Anything),
    ("WatchStatus", Read, All),
    ("DrainNode", Admin, All),
    ("RemoveNode", Admin, All),
    ("ReplaceNode", Admin, All),
    ("ActivateNode", Admin, All),
    ("TransferLeaders", Admin, All),
    ("RaiseClusterVersion", Admin, All),
    ("Backup", Admin, All),
    ("Restore", Admin, All),
    ("FinishRestore", Admin, All),
];
const AUTH: Methods = &[
    ("WhoAmI", Read, Anything),
    ("PutUser", Admin, All),
    ("DeleteUser", Admin, All),
    ("GetUser", Read, All),
    ("ListUsers", Read, All),
    ("PutRole", Admin, All),
    ("DeleteRole", Admin, All),
    ("ListRoles", Read, All),
    ("AddToken", Admin, All),
    ("RevokeToken", Admin, All),
    ("ExportTokens", Admin, All),
];
/// A caller over its rate can still keep or give back what it holds, so these do not count.
const UNPACED: [&str; 8] = [
    "KeepAlive",
    "Renew",
    "Release",
    "Abandon",
    "CloseSession",
    "Session",
    "Sessions",
    "Settle",
];
const SERVICES: [(&str, Service, Methods); 6] = [
    (
        "lockstep.session.v1.SessionService",
        Service::Lock,
        SESSIONS,
    ),
    ("lockstep.auth.v1.AuthService", Service::Cluster, AUTH),
    ("lockstep.lock.v1.LockService", Service::Lock, LOCK),
    ("lockstep.queue.v1.QueueService", Service::Queue, QUEUE),
    ("lockstep.cache.v1.CacheService", Service::Cache, CACHE),
    (
        "lockstep.cluster.v1.ClusterService",
        Service::Cluster,
        CLUSTER,
    ),
];
/// Between nodes, on a port of its own.
pub const PEERS: &str = "lockstep.raft.v1.PeerService";

/// The field of a request that names a session.
const SESSION: &str = "session_id";

/// What one call needs.
#[derive(Clone, Debug)]
pub struct Rpc {
    /// Of which service it is.
    pub service: Service,
    /// What it does.
    pub verb: Verb,
    /// With what.
    pub names: Names,
    pub(super) places: Vec<Place>,
    /// It acts for a session, which must be the caller's.
    uses_session: bool,
    pub(super) answers_in_a_stream: bool,
    pub(super) asks_in_a_stream: bool,
    /// It counts against the caller's rate.
    pub(super) is_paced: bool,
    pub(super) method: &'static str,
    pub(super) request: MessageDescriptor,
}

impl Rpc {
    /// True if a handler must ask [`super::Access`]: about each message of a stream, or whose a session is.
    #[must_use]
    pub fn is_checked_by_handler(&self) -> bool {
        self.names == ByHandler || self.uses_session
    }
}

/// Where a name is in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The numbers of the fields that lead to it.
    pub(super) tags: Vec<u32>,
    /// It stands for all names that begin so.
    pub(super) is_prefix: bool,
}

/// All calls of clients, by `package.Service/Method`.
#[derive(Debug)]
pub struct Rpcs(HashMap<String, Arc<Rpc>>);

/// The declarations do not fit the services.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}: declare the right that it needs in node/src/auth/rpcs.rs")]
pub struct Undeclared(String);

impl Rpcs {
    /// What is declared above, for the services that there are.
    ///
    /// # Errors
    /// If something is missing or left over.
    pub fn declared() -> Result<Self, Undeclared> {
        let files = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET)
            .map_err(|error| Undeclared(error.to_string()))?;
        Self::of(&files)
    }

    pub(super) fn of(files: &DescriptorPool) -> Result<Self, Undeclared> {
        let mut rpcs = HashMap::new();
        for service in files
            .services()
            .filter(|service| service.full_name() != PEERS)
        {
            for method in service.methods() {
                let path = format!("{}/{}", service.full_name(), method.name());
                let rpc = declaration(&method).ok_or_else(|| Undeclared(path.clone()))?;
                rpcs.insert(path, Arc::new(rpc));
            }
        }
        let declared = SERVICES.iter().map(|(_, _, methods)| methods.len());
        if declared.sum::<usize>() != rpcs.len() {
            return Err(Undeclared(
                "a method that does not exist is declared".to_owned(),
            ));
        }
        Ok(Self(rpcs))
    }

    /// What a call needs; none if there is no such method of ours.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Arc<Rpc>> {
        self.0.get(path)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Rpc)> {
        self.0.iter().map(|(path, rpc)| (path.as_str(), &**rpc))
    }
}

fn declaration(method: &MethodDescriptor) -> Option<Rpc> {
    let (_, service, methods) = SERVICES
        .iter()
        .find(|(name, ..)| *name == method.parent_service().full_name())?;
    let (name, verb, names) = methods.iter().find(|(name, ..)| *name == method.name())?;
    let request = method.input();
    let places = match names {
        // Only its handler sees the messages of a stream.
        In(_) if method.is_client_streaming() => return None,
        In(fields) => fields
            .iter()
            .map(|field| place(field, &request))
            .collect::<Option<Vec<_>>>()?,
        Nothing | All | ByHandler | Anything => Vec::new(),
    };
    Some(Rpc {
        service: *service,
        verb: *verb,
        names: *names,
        places,
        uses_session: request.get_field_by_name(SESSION).is_some() && *verb >= Use,
        answers_in_a_stream: method.is_server_streaming(),
        asks_in_a_stream: method.is_client_streaming(),
        is_paced: !UNPACED.contains(name),
        method: name,
        request,
    })
}

fn place(field: &str, message: &MessageDescriptor) -> Option<Place> {
    let mut kind = Kind::Message(message.clone());
    let mut tags = Vec::new();
    for name in field.trim_end_matches('*').split('.') {
        let field = kind.as_message()?.get_field_by_name(name)?;
        tags.push(field.number());
        kind = field.kind();
    }
    (kind == Kind::String).then_some(Place {
        tags,
        is_prefix: field.ends_with('*'),
    })
}
