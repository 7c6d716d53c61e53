//! What an operation declares: the right that it needs, and how it counts against its caller's limits.
//!
//! Invariant: a request that should name something and does not needs the right to everything.

use std::sync::LazyLock;

use lockstep_model::rule::{Service, Verb, What};
use prost_reflect::{DescriptorPool, MethodDescriptor};

use super::caller::Access;
use crate::error::fault::Fault;

/// The descriptors of all our protos. They were generated together with the code, so they decode.
pub static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap_or_default()
});

/// Whether the requests and the responses of an operation are streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The client sends a stream.
    pub streams_requests: bool,
    /// The node sends a stream.
    pub streams_responses: bool,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// `package.Service/Method`.
    pub path: &'static str,
    /// The method alone, for the audit log.
    pub method: &'static str,
    /// The service of the right that it needs.
    pub service: Service,
    /// The verb of that right.
    pub verb: Verb,
    /// Which sides stream.
    pub shape: Shape,
    /// Size of the largest request, in protobuf.
    pub max_request_bytes: usize,
    /// It counts against the caller's rate.
    pub is_paced: bool,
    /// Its result is withheld unless its body has asked for [`super::Call::access`].
    pub is_checked_by_body: bool,
    /// It waits for other clients, so it ends when its right lapses.
    pub is_waiting: bool,
    /// Its clients may number their requests, so that late copies do nothing.
    pub is_deduplicated: bool,
}

impl Declaration {
    /// For what keeps or gives back what a caller holds, which must work for a caller over its rate too.
    #[must_use]
    pub const fn unpaced(mut self) -> Self {
        self.is_paced = false;
        self
    }

    /// For what the request alone does not tell: who owns a session, or what the messages of a stream name.
    #[must_use]
    pub const fn checked_by_body(mut self) -> Self {
        self.is_checked_by_body = true;
        self
    }

    /// For a unary call that waits for a lock or a message. Its body gives back what it took when it is dropped.
    #[must_use]
    pub const fn waiting(mut self) -> Self {
        self.is_waiting = true;
        self
    }

    /// For a change that has no serial or identity in its message, and whose late copy could undo a later change.
    #[must_use]
    pub const fn deduplicated(mut self) -> Self {
        self.is_deduplicated = true;
        self
    }

    /// The method in the protos; none if they lack it.
    #[must_use]
    pub fn descriptor(&self) -> Option<MethodDescriptor> {
        let (service, _) = self.path.split_once('/')?;
        let service = DESCRIPTORS.get_service_by_name(service)?;
        service.methods().find(|one| one.name() == self.method)
    }
}

/// Says on which names a request of type `M` needs its operation's right.
pub type Scope<M> = fn(&M, &Need<'_>) -> Result<(), Fault>;

/// Checks a caller's right. Each method fails if the caller lacks it.
pub struct Need<'a> {
    pub(super) access: &'a Access,
    pub(super) verb: Verb,
}

impl Need<'_> {
    /// For a part of the request that needs another verb than its operation.
    #[must_use]
    pub const fn with(&self, verb: Verb) -> Self {
        let access = self.access;
        Self { access, verb }
    }

    /// No right: every known caller may do it.
    pub fn nothing(&self) -> Result<(), Fault> {
        self.access.check_proof()
    }

    /// Any right at all, in whichever service: for answers that leave out what the caller may not see.
    pub fn any_rule(&self) -> Result<(), Fault> {
        let (_, rules) = self.access.describe();
        if rules.is_empty() {
            self.any()
        } else {
            self.nothing()
        }
    }

    /// On any one name: for the caller's own session, or figures without names.
    pub fn any(&self) -> Result<(), Fault> {
        self.access.check(self.verb, &What::Something)
    }

    /// On everything that the service has.
    pub fn all(&self) -> Result<(), Fault> {
        self.access.check(self.verb, &What::All)
    }

    /// On this name.
    pub fn name(&self, name: &str) -> Result<(), Fault> {
        match name {
            "" => self.all(),
            name => self.access.check(self.verb, &What::Name(name.as_bytes())),
        }
    }

    /// On each of these names.
    pub fn names<'n>(&self, names: impl IntoIterator<Item = &'n String>) -> Result<(), Fault> {
        let mut names = names.into_iter().peekable();
        if names.peek().is_none() {
            return self.all();
        }
        names.try_for_each(|name| self.name(name))
    }

    /// On all names with this prefix, or on some of them if the list leaves out the others.
    pub fn listing(&self, prefix: &str, readable_only: bool) -> Result<(), Fault> {
        let patterns = self.access.readable(prefix);
        if !readable_only || patterns.is_empty() {
            return if prefix.is_empty() {
                self.all()
            } else {
                self.prefix(prefix)
            };
        }
        patterns
            .iter()
            .try_for_each(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => self.prefix(prefix),
                None => self.name(pattern),
            })
    }

    /// On all names with this prefix.
    pub fn prefix(&self, prefix: &str) -> Result<(), Fault> {
        self.access
            .check(self.verb, &What::Prefix(prefix.as_bytes()))
    }
}
