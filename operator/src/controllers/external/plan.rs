//! What to do next about a resource: a function of what is wanted and what there is.
//!
//! Invariants: a resource that somebody else manages is left as it is; one is deleted only where its user has said so,
//! and never with an object that could not have it; and an object that is deleted never waits for a cluster that has
//! gone.

use std::fmt::{self, Debug};

use crate::crd::v1alpha1::DeletionPolicy;

/// What a resource of some kind is.
pub trait Definition: Clone + Debug + PartialEq {
    /// What such a resource holds, in words.
    const CONTENTS: &'static str;

    /// Why a resource that is as `found` can never become this one, and what to do about it.
    fn conflict(&self, found: &Self) -> Option<String>;

    /// True if its cluster refuses to delete it.
    fn is_protected(&self) -> bool {
        false
    }

    /// The same without that protection.
    #[must_use]
    fn unprotected(&self) -> Self {
        self.clone()
    }
}

/// What is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted<D> {
    /// That there is such a resource.
    Resource {
        /// What it is.
        definition: D,
        /// What becomes of it later.
        policy: DeletionPolicy,
    },
    /// Its object is being deleted.
    Gone {
        /// What it was to be, if that was valid.
        definition: Option<D>,
        /// What becomes of it.
        policy: DeletionPolicy,
    },
}

/// What there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed<D> {
    /// The cluster that the object names.
    pub cluster: Cluster<D>,
    /// Whether the object has the operator's finalizer.
    pub is_held: bool,
}

/// The cluster that a resource is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cluster<D> {
    /// There is none of the name, or it is being deleted.
    Gone,
    /// Nobody answers; why, in words.
    Silent(String),
    /// It answers, with the resource of the name if there is one.
    Answers(Option<Resource<D>>),
}

impl<D> Cluster<D> {
    /// What the resource is, if there is known to be one.
    #[must_use]
    pub const fn definition(&self) -> Option<&D> {
        match self {
            Self::Answers(Some(resource)) => Some(&resource.definition),
            Self::Answers(None) | Self::Silent(_) | Self::Gone => None,
        }
    }
}

/// A resource, as its cluster describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource<D> {
    /// The revision of its definition: a change names the one that it replaces.
    pub revision: u64,
    /// What it is.
    pub definition: D,
    /// Who alone may change it.
    pub manager: Manager,
    /// How much it holds, such as messages.
    pub contents: u64,
}

/// Who alone may change a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Manager {
    /// This very object.
    This,
    /// Nobody: it was made by hand.
    Nobody,
    /// Another object, named in words.
    Other(String),
}

impl Manager {
    /// Of a resource that names `manager`, to the object of the name `this`.
    #[must_use]
    pub fn of(manager: String, this: &str) -> Self {
        if manager.is_empty() {
            Self::Nobody
        } else if manager == this {
            Self::This
        } else {
            Self::Other(manager)
        }
    }
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<D> {
    /// Have the object wait for the operator when it is deleted.
    Hold,
    /// Have it wait no longer.
    Release,
    /// Create the resource.
    Create(D),
    /// Make the resource this object's, and what it says.
    Update {
        /// The revision that this was decided by.
        revision: u64,
        /// What it is to be.
        definition: D,
    },
    /// Delete the resource with all that it holds.
    Delete {
        /// Only if that is nothing, where the cluster can tell by the time that it deletes.
        if_empty: bool,
    },
    /// Nothing, until this has changed.
    Refuse(Refusal),
    /// Nothing: all is as wanted.
    Done,
}

/// Why nothing is done although something is not as wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// There is no such cluster.
    NoCluster,
    /// The cluster does not answer; why, in words.
    ClusterSilent(String),
    /// The cluster does not answer, and the resource is to go with its object; why, in words.
    NotDeleted(String),
    /// A Secret cannot be read or written; why, in words.
    NoSecret(String),
    /// Another object manages the resource.
    OtherManager(String),
    /// The resource can never become what is wanted; why, in words.
    Conflict(String),
    /// It is to go, but is protected from deletion.
    Protected,
    /// It is to go when it is empty.
    NotEmpty {
        /// How much it holds.
        contents: u64,
        /// Of what.
        unit: &'static str,
    },
}

/// What to do next.
#[must_use]
pub fn plan<D: Definition>(wanted: &Wanted<D>, observed: &Observed<D>) -> Step<D> {
    match wanted {
        Wanted::Resource { definition, policy } => keep(definition, *policy, observed),
        Wanted::Gone { .. } if !observed.is_held => Step::Done,
        Wanted::Gone { definition, policy } => let_go(definition.as_ref(), *policy, observed),
    }
}

fn keep<D: Definition>(wanted: &D, policy: DeletionPolicy, observed: &Observed<D>) -> Step<D> {
    // Before there is anything that would be left behind; and where all stays, a deletion waits for nobody.
    match policy {
        DeletionPolicy::Delete | DeletionPolicy::DeleteIfEmpty if !observed.is_held => {
            return Step::Hold;
        }
        DeletionPolicy::Retain if observed.is_held => return Step::Release,
        DeletionPolicy::Retain | DeletionPolicy::Delete | DeletionPolicy::DeleteIfEmpty => {}
    }
    let resource = match &observed.cluster {
        Cluster::Gone => return Step::Refuse(Refusal::NoCluster),
        Cluster::Silent(why) => return Step::Refuse(Refusal::ClusterSilent(why.clone())),
        Cluster::Answers(None) => return Step::Create(wanted.clone()),
        Cluster::Answers(Some(resource)) => resource,
    };
    if let Manager::Other(other) = &resource.manager {
        return Step::Refuse(Refusal::OtherManager(other.clone()));
    }
    if let Some(conflict) = wanted.conflict(&resource.definition) {
        return Step::Refuse(Refusal::Conflict(conflict));
    }
    if resource.manager == Manager::This && resource.definition == *wanted {
        return Step::Done;
    }
    Step::Update {
        revision: resource.revision,
        definition: wanted.clone(),
    }
}

fn let_go<D: Definition>(
    wanted: Option<&D>,
    policy: DeletionPolicy,
    observed: &Observed<D>,
) -> Step<D> {
    let resource = match &observed.cluster {
        Cluster::Gone | Cluster::Answers(None) => return Step::Release,
        // It is retained whether or not anybody answers.
        Cluster::Silent(_) if policy == DeletionPolicy::Retain => return Step::Release,
        Cluster::Silent(why) => return Step::Refuse(Refusal::NotDeleted(why.clone())),
        Cluster::Answers(Some(resource)) => resource,
    };
    // It could never become what the object asks for, so an earlier object of that name has retained it.
    if wanted.is_some_and(|wanted| wanted.conflict(&resource.definition).is_some()) {
        return Step::Release;
    }
    match (&resource.manager, policy) {
        // A resource that is retained keeps its manager's name: an object of that name takes it up again.
        (Manager::Nobody | Manager::Other(_), _) | (Manager::This, DeletionPolicy::Retain) => {
            Step::Release
        }
        (Manager::This, DeletionPolicy::DeleteIfEmpty) if resource.contents > 0 => {
            Step::Refuse(Refusal::NotEmpty {
                contents: resource.contents,
                unit: D::CONTENTS,
            })
        }
        (Manager::This, _) if resource.definition.is_protected() => match wanted {
            // The spec was changed after the object's deletion had begun.
            Some(wanted) if !wanted.is_protected() => Step::Update {
                revision: resource.revision,
                definition: resource.definition.unprotected(),
            },
            Some(_) | None => Step::Refuse(Refusal::Protected),
        },
        (Manager::This, DeletionPolicy::Delete | DeletionPolicy::DeleteIfEmpty) => Step::Delete {
            if_empty: policy == DeletionPolicy::DeleteIfEmpty,
        },
    }
}

impl Refusal {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::NoCluster => "NoCluster",
            Self::NoSecret(_) => "NoSecret",
            Self::ClusterSilent(_) | Self::NotDeleted(_) => "ClusterSilent",
            Self::OtherManager(_) => "OtherManager",
            Self::Conflict(_) => "Conflict",
            Self::Protected => "DeletionProtected",
            Self::NotEmpty { .. } => "NotEmpty",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCluster => write!(
                out,
                "there is no SyncCluster as spec.clusterRef names it, or it does not admit this namespace: create it, or see its spec.allowedNamespaces. If the reference is wrong, delete and create this object again"
            ),
            Self::ClusterSilent(why) => write!(
                out,
                "the cluster does not answer: {why}. Look at the conditions of its SyncCluster"
            ),
            Self::NotDeleted(why) => write!(
                out,
                "it is to be deleted with this object, and the cluster does not answer: {why}. Look at the conditions of its SyncCluster; or set spec.deletionPolicy to Retain, and the object goes without it"
            ),
            Self::OtherManager(other) => write!(
                out,
                "{other} manages it: name another one in this spec, or delete this object and use that one. What a deleted object has retained stays its own: create that object again"
            ),
            Self::NoSecret(why) | Self::Conflict(why) => out.write_str(why),
            Self::Protected => out.write_str(
                "it is protected from deletion: set spec.deletionProtection to false; or set spec.deletionPolicy to Retain, and the object goes without it",
            ),
            Self::NotEmpty { contents, unit } => write!(
                out,
                "it still holds {contents} {unit}, and spec.deletionPolicy is DeleteIfEmpty: empty it, or change the policy"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
