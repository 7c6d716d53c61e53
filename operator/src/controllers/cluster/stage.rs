//! The way of a running cluster between plain text and TLS, in either direction.
//!
//! Invariant: no two pods are more than one stage apart, so all nodes hear each other. Stages are read from the pods and
//! their template: the operator remembers nothing.

use std::ops::RangeInclusive;

use crate::crd::v1alpha1::TlsMode;

/// What a node speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Only plain text.
    Plain,
    /// Accepts both, and calls in plain text.
    Accept,
    /// Accepts both, and calls with TLS.
    Prefer,
    /// Only TLS.
    Require,
}

impl Stage {
    /// Where the way ends. Without a mode, a cluster stays as it is, and a new one requires TLS.
    #[must_use]
    pub fn goal(mode: Option<TlsMode>, progress: Option<&Progress>) -> Self {
        match (mode, progress.map(|progress| progress.current)) {
            (Some(TlsMode::Required), _) | (None, None | Some(Self::Require)) => Self::Require,
            (Some(TlsMode::Optional), _) | (None, Some(Self::Accept | Self::Prefer)) => {
                Self::Prefer
            }
            (Some(TlsMode::Disabled), _) | (None, Some(Self::Plain)) => Self::Plain,
        }
    }

    /// Whether all nodes accept TLS while one is at this stage. If not, all accept plain text.
    #[must_use]
    pub fn is_called_with_tls(self) -> bool {
        self >= Self::Prefer
    }

    const fn neighbours(self) -> RangeInclusive<Self> {
        match self {
            Self::Plain => Self::Plain..=Self::Accept,
            Self::Accept => Self::Plain..=Self::Prefer,
            Self::Prefer => Self::Accept..=Self::Require,
            Self::Require => Self::Prefer..=Self::Require,
        }
    }
}

/// How far a cluster has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The stage of new pods so far.
    pub current: Stage,
    /// What they may have from now on.
    allowed: RangeInclusive<Stage>,
}

impl Progress {
    /// Of a cluster without pods, which may start at any stage.
    #[must_use]
    pub const fn stopped(current: Stage) -> Self {
        Self {
            current,
            allowed: Stage::Plain..=Stage::Require,
        }
    }

    /// Of a cluster with pods at these stages. It can always turn back, and goes on only once it `is_whole`.
    #[must_use]
    pub fn running(current: Stage, pods: &[Stage], is_whole: bool) -> Self {
        let least = pods.iter().copied().fold(current, Stage::min);
        let most = pods.iter().copied().fold(current, Stage::max);
        let near = current.neighbours();
        let allowed = if is_whole && least == most {
            near
        } else {
            least.max(*near.start())..=most.min(*near.end())
        };
        Self { current, allowed }
    }

    /// The stage of new pods on the way to a goal.
    #[must_use]
    pub fn towards(&self, goal: Stage) -> Stage {
        goal.clamp(*self.allowed.start(), *self.allowed.end())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Progress,
        Stage::{Accept, Plain, Prefer, Require},
    };

    #[test]
    fn a_stage_begins_when_every_pod_serves_at_the_one_before() {
        for (current, pods, is_whole, down, up) in [
            (Plain, [Plain, Plain], true, Plain, Accept),
            (Accept, [Plain, Plain], true, Plain, Accept),
            (Accept, [Plain, Accept], false, Plain, Accept),
            (Accept, [Accept, Accept], false, Accept, Accept),
            (Accept, [Accept, Accept], true, Plain, Prefer),
            (Prefer, [Prefer, Prefer], true, Accept, Require),
            (Prefer, [Prefer, Require], true, Prefer, Require),
            (Require, [Plain, Require], true, Prefer, Require),
            (Require, [Require, Require], true, Prefer, Require),
        ] {
            let progress = Progress::running(current, &pods, is_whole);
            let next = (progress.towards(Plain), progress.towards(Require));
            assert_eq!(next, (down, up), "{current:?} {pods:?} {is_whole}");
        }
        assert_eq!(Progress::stopped(Plain).towards(Require), Require);
    }
}
