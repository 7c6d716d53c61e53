//! Barriers: nobody passes before all parties have come, and no more pass together than there are.
//!
//! Why it is certain: who passes in a generation was counted before the first of them heard of it. A party whose
//! end nobody knows may have been counted too, and so is taken for one of any generation.

use std::collections::BTreeMap;

use super::{LockCase, Verdict, Violation, Witness};
use crate::history::{Acquired, Action, Operation, PARTIES, Token};

pub(super) fn check(case: &LockCase<'_>, verdict: &mut Verdict) {
    let mut generations: BTreeMap<Token, Vec<&Operation>> = BTreeMap::new();
    let mut doubtful = Vec::new();
    for operation in &case.operations {
        let Action::Meet { outcome } = operation.action else {
            continue;
        };
        match outcome {
            Acquired::Granted(generation) => {
                generations.entry(generation).or_default().push(operation);
            }
            Acquired::SessionGone
            | Acquired::GivenUp
            | Acquired::Unknown
            | Acquired::Unanswered => doubtful.push(operation.invoked),
            Acquired::Unavailable | Acquired::TimedOut | Acquired::Refused => {}
        }
    }
    for (generation, passed) in generations {
        let Some(first) = passed.iter().min_by_key(|party| party.returned) else {
            continue;
        };
        let came = |invoked| invoked < first.returned;
        let certain = passed.iter().filter(|party| came(party.invoked)).count();
        let possible = doubtful.iter().filter(|invoked| came(**invoked)).count();
        let parties = PARTIES as usize;
        if certain < passed.len() || passed.len() > parties || certain + possible < parties {
            verdict.report(Violation::PassedEarly {
                lock: case.lock,
                generation,
                passed: passed.len(),
                came: certain + possible,
                first: Witness(**first),
            });
        }
    }
}
