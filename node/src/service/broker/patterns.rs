//! Finds the patterns that match a channel, without visiting the others.
//!
//! Topics are sorted by name, so the map that holds them is an index by literal prefix already.
//!
//! Invariant: candidates are collected under the broker's lock, but matched outside it.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use super::{Kind, Topic, glob};

/// The bytes that end a pattern's literal prefix, in ascending order.
const SPECIAL: [u8; 4] = *b"*?[\\";
/// Most steps of matching on a worker of the runtime at a time: about a millisecond.
pub const MAX_WORKER_STEPS: usize = 1 << 19;
/// Collecting a candidate takes about as long as so many steps.
const STEPS_PER_CANDIDATE: usize = 32;

/// The patterns whose literal prefix a channel begins with, each with a value.
pub struct Candidates<T> {
    channel: Topic,
    patterns: Vec<(Bytes, T)>,
}

impl<T> Candidates<T> {
    pub(super) fn new(channel: &Topic) -> Self {
        Self {
            channel: channel.clone(),
            patterns: Vec::new(),
        }
    }

    /// Adds those among `topics` for which `value` returns one.
    pub(super) fn add<V>(&mut self, topics: &BTreeMap<Topic, V>, value: impl Fn(&V) -> Option<T>) {
        if self.channel.kind != Kind::Channel {
            return;
        }
        let channel = &self.channel.name[..];
        let mut next = Some(Vec::new());
        while let Some(start) = next.take() {
            let start = Topic {
                kind: Kind::Pattern,
                name: start.into(),
            };
            for (pattern, entry) in topics.range((Bound::Included(start), Bound::Unbounded)) {
                let pairs = pattern.name.iter().zip(channel);
                let shared = pairs
                    .take_while(|(own, other)| own == other && !SPECIAL.contains(own))
                    .count();
                if let Some(&byte) = pattern.name.get(shared).filter(|it| !SPECIAL.contains(it)) {
                    next = successor(channel, shared, byte);
                    break;
                }
                self.patterns
                    .extend(value(entry).map(|value| (pattern.name.clone(), value)));
            }
        }
    }

    /// Most steps that [`Self::matching`] takes.
    #[must_use]
    pub fn steps(&self) -> usize {
        let steps = self.patterns.iter().map(|(pattern, _)| {
            let tail = pattern.splitn(2, |byte| *byte == b'*').nth(1);
            let backtracking = tail.map_or(0, <[u8]>::len) * self.channel.name.len();
            STEPS_PER_CANDIDATE + pattern.len() + self.channel.name.len() + backtracking
        });
        steps.fold(0, usize::saturating_add)
    }

    /// Those that match.
    pub fn matching(self) -> impl Iterator<Item = (Bytes, T)> {
        let Self { channel, patterns } = self;
        patterns
            .into_iter()
            .filter(move |(pattern, _)| glob::matches(pattern, &channel.name))
    }
}

/// False if a pattern surely matches no name that begins with the prefix.
pub(super) fn may_match_prefix(pattern: &[u8], prefix: &[u8]) -> bool {
    let literal = pattern.iter().take_while(|it| !SPECIAL.contains(it));
    literal.zip(prefix).all(|(own, other)| own == other)
}

/// The first possible candidate after a pattern that has `shared` bytes of the channel, and then another `byte`.
fn successor(channel: &[u8], shared: usize, byte: u8) -> Option<Vec<u8>> {
    (0..=shared).rev().find_map(|length| {
        let own = channel.get(length).copied();
        let passed = own.filter(|_| length < shared).unwrap_or(byte);
        let later = SPECIAL.into_iter().chain(own).filter(|it| *it > passed);
        let next = later.min()?;
        Some([channel.get(..length)?, &[next]].concat())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(topics: &BTreeMap<Topic, ()>, channel: &[u8]) -> Candidates<()> {
        let mut candidates = Candidates::new(&Topic::new(Kind::Channel, channel));
        candidates.add(topics, |()| Some(()));
        candidates
    }

    #[test]
    fn it_finds_what_matching_every_pattern_finds() {
        let (mut names, mut longest) = (vec![Vec::new()], vec![Vec::new()]);
        for _ in 0..3 {
            let longer =
                |name: &Vec<u8>| b"\0*1?A[\\]a\xff".map(|it| [name.as_slice(), &[it][..]].concat());
            longest = longest.iter().flat_map(longer).collect();
            names.extend(longest.clone());
        }
        for step in [1, 7, 31] {
            let patterns = names.iter().step_by(step);
            let topics: BTreeMap<_, _> = patterns
                .map(|name| (Topic::new(Kind::Pattern, name), ()))
                .collect();
            for channel in &names {
                let all = topics.keys().map(|it| (it.name.clone(), ()));
                let expected = all.filter(|(pattern, ())| glob::matches(pattern, channel));
                assert!(candidates(&topics, channel).matching().eq(expected));
            }
        }
    }

    #[test]
    fn patterns_with_another_prefix_are_no_candidates() {
        let pattern = |user| Topic::new(Kind::Pattern, format!("app:user:{user}:*").as_bytes());
        let topics: BTreeMap<_, _> = (0..20_000).map(|user| (pattern(user), ())).collect();
        let found = candidates(&topics, b"app:user:1234:mail");
        assert_eq!(found.patterns, [(pattern(1234).name, ())]);
    }
}
