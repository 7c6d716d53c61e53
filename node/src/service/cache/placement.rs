//! Decides whether a namespace keeps its keys in one shard, or spreads them over all.
//!
//! Invariant: that is decided once. Settings that do not name it agree with whatever an existing namespace has.

use lockstep_model::cache::store::{Definition, WritePolicy, definition::MAX_BYTES};
use lockstep_proto::cache::v1 as pb;

use crate::error::fault::Fault;

/// Up to so many nodes, each has a replica of every shard as a rule, so spreading only makes log entries smaller.
const MAX_NODES_FOR_ONE_SHARD: usize = 3;

/// What settings say about the shards of their namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Unspecified,
    OneShard,
    Spread,
}

impl Placement {
    pub(super) fn of(settings: Option<&pb::NamespaceSettings>) -> Result<Self, Fault> {
        match settings.map(|it| (it.one_shard, it.spread)) {
            None | Some((false, false)) => Ok(Self::Unspecified),
            Some((true, false)) => Ok(Self::OneShard),
            Some((false, true)) => Ok(Self::Spread),
            Some((true, true)) => Err(Fault::invalid(
                "settings.spread",
                "is the opposite of one_shard: leave out one of the two",
            )),
        }
    }

    /// Places a new namespace in a cluster of so many nodes. If it is being created again, it was `present`.
    pub(super) fn create(
        self,
        definition: &mut Definition,
        present: Option<&Definition>,
        nodes: usize,
    ) -> Result<(), Fault> {
        // A limit counts in each shard, and the other two rule transactions out.
        let suits_one_shard = nodes <= MAX_NODES_FOR_ONE_SHARD
            && definition.max_bytes == MAX_BYTES
            && allows_transactions(definition);
        let by_default = match present {
            Some(present) => present.is_default_placement && definition.redis.is_none(),
            None => suits_one_shard,
        };
        definition.is_default_placement = self == Self::Unspecified && by_default;
        definition.one_shard = self == Self::OneShard || definition.is_default_placement;
        check(definition)
    }

    /// Keeps a namespace where it is.
    pub(super) fn update(
        self,
        definition: &mut Definition,
        present: &Definition,
    ) -> Result<(), Fault> {
        let fixed = "is fixed when a namespace is created: create another one";
        match self {
            Self::OneShard if !present.requires_one_shard() => {
                return Err(Fault::invalid("settings.one_shard", fixed));
            }
            Self::Spread if present.one_shard => {
                return Err(Fault::invalid("settings.spread", fixed));
            }
            Self::Unspecified | Self::OneShard | Self::Spread => {}
        }
        definition.one_shard = present.one_shard;
        definition.is_default_placement = present.is_default_placement;
        check(definition)
    }
}

const fn allows_transactions(definition: &Definition) -> bool {
    definition.redis.is_none() && !matches!(definition.write_policy, WritePolicy::BackLocal(_))
}

fn check(definition: &Definition) -> Result<(), Fault> {
    if definition.requires_one_shard() && !allows_transactions(definition) {
        let words = "is for transactions, which work neither with a Redis nor with WRITE_POLICY_BACK_LOCAL: leave out one of the two";
        return Err(Fault::invalid("settings.one_shard", words));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use lockstep_model::Millis;

    use super::*;

    fn created(settings: &Definition, present: Option<&Definition>, nodes: usize) -> Definition {
        let mut definition = settings.clone();
        let placed = Placement::Unspecified.create(&mut definition, present, nodes);
        placed.map(|()| definition).unwrap()
    }

    #[test]
    fn only_a_plain_namespace_on_a_small_cluster_gets_one_shard_unasked() {
        let plain = Definition::default();
        let limited = Definition {
            max_bytes: 1 << 30,
            ..plain.clone()
        };
        let delayed = Definition {
            write_policy: WritePolicy::BackLocal(Millis(1)),
            ..plain.clone()
        };
        let cases = [(&plain, 3), (&plain, 4), (&limited, 3), (&delayed, 3)];
        let placed = cases.map(|(settings, nodes)| created(settings, None, nodes).one_shard);
        assert_eq!(placed, [true, false, false, false]);
    }

    #[test]
    fn a_repeated_creation_matches_whatever_size_the_cluster_had() {
        let plain = Definition::default();
        for (then, now) in [(3, 5), (5, 3)] {
            let present = created(&plain, None, then);
            assert_eq!(created(&plain, Some(&present), now), present);
        }
    }
}
