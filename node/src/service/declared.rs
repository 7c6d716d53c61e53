//! What applications create for themselves without the right `admin`: see [`Declared`].
//!
//! Invariant: whatever the meta shard does not list as declared counts as an administrator's.

use lockstep_model::{
    Answer, Command, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId, meta::Declared,
};

use crate::{
    auth::{Call, Verb},
    cluster::router::Router,
    error::fault::Fault,
};

/// How a queue or a namespace is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// An administrator creates it.
    Create,
    /// An application creates it.
    Declare,
    /// An administrator replaces the definition of this revision.
    Update(u64),
}

impl Change {
    /// How a caller that finds none of this name creates it. `needs_admin` is the setting `declare_needs_admin`.
    ///
    /// # Errors
    /// If that setting forbids it.
    pub fn of_declaration(call: &Call, name: &str, needs_admin: bool) -> Result<Self, Fault> {
        let what = lockstep_model::rule::What::Name(name.as_bytes());
        if needs_admin {
            call.access().may(Verb::Admin, [name])?;
        }
        Ok(match call.access().allows(Verb::Admin, &what) {
            true => Self::Create,
            false => Self::Declare,
        })
    }

    /// The revision that it replaces.
    #[must_use]
    pub const fn expected(self) -> Option<u64> {
        match self {
            Self::Update(revision) => Some(revision),
            Self::Create | Self::Declare => None,
        }
    }

    /// The command for the meta shard, given the definition's.
    #[must_use]
    pub fn command(self, define: MetaCommand) -> Command {
        match self {
            Self::Declare => MetaCommand::Declare(Box::new(define)).into(),
            Self::Create | Self::Update(_) => define.into(),
        }
    }
}

/// All that is declared.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn read(router: &Router) -> Result<Declared, Fault> {
    let query = Query::Meta(MetaQuery::Declared);
    let Answer::Meta(MetaAnswer::Declared(declared)) = router.query(ShardId::META, query).await?
    else {
        return Ok(Declared::default());
    };
    Ok(declared)
}
