//! What the owner of a line has written and the home has not committed yet.
//!
//! Invariant: one write of a line is under way; what is written meanwhile gathers in the next. Each answer
//! waits for the write that it depends on.

use super::{LineEffect, Task};
use crate::{
    cache::{
        content::{Content, KeptAnswer, Write},
        id::{CacheValue, GrantNumber, Term, Version},
        operation::{Call, CallReply, Change, Ttl},
    },
    types::id::Millis,
};

/// Bytes of overwritten writes after which a line does not wait for its namespace's delay: a log entry's worth.
const MAX_OVERWRITTEN_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Writes {
    under_way: Option<Batch>,
    next: Option<Batch>,
    /// True if the next is to be sent as soon as nothing is under way.
    is_due: bool,
    /// The home wants the line. True if it may be read on.
    recalled: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Batch {
    write: Write,
    /// The value that it replaces, for readers that come before its commit.
    before: Option<CacheValue>,
    /// What is done when it is committed.
    tasks: Vec<(Task, CallReply)>,
    /// Bytes of acknowledged tasks that others have followed. They are kept in case the line is lost.
    overwritten: usize,
}

impl Writes {
    /// Nothing more is written until the line was given up.
    pub(super) fn recall(&mut self, may_read: bool) {
        self.recalled = Some(may_read && self.recalled.unwrap_or(true));
        self.flush();
    }

    pub(super) const fn recalled(&self) -> Option<bool> {
        self.recalled
    }

    /// What was written is to be sent.
    pub(super) const fn flush(&mut self) {
        self.is_due = self.next.is_some();
    }

    pub(super) const fn has_unsent(&self) -> bool {
        self.next.is_some() && !self.is_due
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.under_way.is_none() && self.next.is_none()
    }

    /// True if what is not sent yet gives the value another TTL.
    pub(super) fn changes_ttl(&self) -> bool {
        self.next
            .as_ref()
            .is_some_and(|next| next.write.ttl != Ttl::Unchanged)
    }

    /// The TTL that is not sent yet, if there is one, is at most so long.
    pub(super) fn limit_ttl(&mut self, most: Millis) {
        if let Some(next) = &mut self.next
            && let Ttl::After(span) = &mut next.write.ttl
        {
            *span = most.min(*span);
        }
    }

    /// Changes the content, and has the change sent with the next write.
    pub(super) fn write(
        &mut self,
        content: &mut Content,
        (term, grant): (Term, GrantNumber),
        call: &Call,
        change: &Change,
    ) -> KeptAnswer {
        let base = content.version;
        let is_first = (base.term, base.grant) != (term, grant);
        let answer = KeptAnswer {
            client: call.client,
            serial: call.serial,
            version: Version {
                term,
                grant,
                sequence: if is_first { 1 } else { base.sequence + 1 },
            },
            told: change.told,
        };
        let batch = self.next.get_or_insert_with(|| Batch {
            write: Write::after(base),
            before: content.value.clone(),
            tasks: Vec::new(),
            overwritten: 0,
        });
        batch.write.add(change, answer);
        content.change(change, answer);
        answer
    }

    /// A task is done, with this answer, when all that was written so far is committed.
    pub(super) fn finish_later(&mut self, task: Task, reply: CallReply) {
        if let Some(batch) = self.next.as_mut().or(self.under_way.as_mut()) {
            let last = batch.tasks.last().filter(|(last, _)| last.is_answered);
            batch.overwritten += last.map_or(0, |(last, _)| last.bytes());
            batch.tasks.push((task, reply));
            if batch.overwritten > MAX_OVERWRITTEN_BYTES {
                self.flush();
            }
        }
    }

    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.under_way.iter().chain(&self.next)
    }

    /// Bytes that it keeps beside the line's value, and that no caller waits with.
    pub(super) fn bytes(&self) -> usize {
        let before = |batch: &Batch| batch.before.as_ref().map_or(0, |it| it.as_bytes().len());
        let batches = self.batches();
        batches.map(|batch| batch.overwritten + before(batch)).sum()
    }

    /// The value that a write replaces, by its version.
    pub(super) fn replaced(&self, version: Version) -> Option<&Option<CacheValue>> {
        let batch = self.batches().find(|batch| batch.write.base == version)?;
        Some(&batch.before)
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.batches()
            .flat_map(|batch| &batch.tasks)
            .map(|(task, _)| task)
    }

    /// True if the latest caller waits for the commit.
    pub(super) fn ends_unanswered(&self) -> bool {
        let batch = self.next.as_ref().or(self.under_way.as_ref());
        let last = batch.and_then(|batch| batch.tasks.last());
        last.is_some_and(|(task, _)| !task.is_answered)
    }

    /// What is to be sent now.
    pub(super) fn send(&mut self) -> Option<Write> {
        if self.under_way.is_some() || !self.is_due {
            return None;
        }
        self.is_due = false;
        self.under_way = self.next.take();
        self.under_way.as_ref().map(|batch| batch.write.clone())
    }

    /// True if it was this write that was under way.
    pub(super) fn committed(&mut self, version: Version, effects: &mut Vec<LineEffect>) -> bool {
        let Some(batch) = self.under_way.take_if(|it| it.write.version == version) else {
            return false;
        };
        for (task, reply) in batch.tasks {
            task.answer(reply, effects);
        }
        true
    }

    /// The versions that the key has if nobody else writes: without what was sent, and with it.
    pub(super) fn own_versions(&self) -> Option<[Version; 2]> {
        let first = self.under_way.as_ref().or(self.next.as_ref())?;
        let sent = self.under_way.as_ref();
        let sent = sent.map_or(first.write.base, |batch| batch.write.version);
        Some([first.write.base, sent])
    }

    /// The line is lost: what is to be carried out again, in order.
    pub(super) fn lose(self) -> Vec<Task> {
        let mut lost = Vec::new();
        // The home may have committed what was sent.
        for (batch, is_sent) in [(self.under_way, true), (self.next, false)] {
            let Some(batch) = batch else { continue };
            let tried = is_sent.then_some(batch.write.version);
            let tasks = batch.tasks.into_iter();
            lost.extend(tasks.map(|(task, reply)| Task {
                tried,
                ..task.lost(&reply)
            }));
        }
        lost
    }
}
