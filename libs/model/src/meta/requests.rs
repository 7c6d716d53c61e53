//! Which administrative requests are over, with their answers: a table of the meta shard.
//!
//! A client repeats a request at another node if the first is slow, and gives it up if all are. The copies that it leaves
//! behind may arrive at any later time. So it numbers its requests, and says with each below which number it waits for
//! none any more. After Raft's client sessions (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.3).
//!
//! Invariant: a request that was answered or given up stays over, until [`MAX_BYTES`] of other clients' requests have
//! pushed its client out of the table.

use std::collections::BTreeMap;

use crate::codec::{Decode, DecodeError, Encode, Reader, count_within, fields};

/// Size of the table. A client usually has one answer of some dozen bytes in it, so that is about ten thousand clients.
pub const MAX_BYTES: usize = 4 << 20;
/// Largest answer that is kept. The description of the largest queue fits.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;
/// What a client and an answer each take in memory, beside the answer's bytes.
const ENTRY_BYTES: usize = 200;

/// Names a request, and all its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// A hash of the client's id and of its user's name, so that no user can speak for another's client.
    pub client: (u64, u64),
    /// The request's number at that client.
    pub serial: u64,
}

/// What a request that has succeeded was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptAnswer {
    /// A hash of the request, which tells a copy from another request with the same id.
    pub fingerprint: u64,
    /// The encoded response; none if it has more than [`MAX_ANSWER_BYTES`].
    pub response: Option<Vec<u8>>,
}

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Requests {
    /// Counts the uses of the table.
    uses: u64,
    clients: BTreeMap<(u64, u64), ClientRequests>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ClientRequests {
    last_use: u64,
    /// The client has the answers to all requests below this serial, or has given them up.
    acked_below: u64,
    answers: BTreeMap<u64, KeptAnswer>,
}

impl ClientRequests {
    fn bytes(&self) -> usize {
        let responses = self.answers.values().flat_map(|it| &it.response);
        ENTRY_BYTES * (1 + self.answers.len()) + responses.map(Vec::len).sum::<usize>()
    }
}

impl Requests {
    /// Ends the client's requests below `acked_below`, and returns the answer to this one, if it has one.
    pub(super) fn begin(&mut self, id: RequestId, acked_below: u64) -> Option<KeptAnswer> {
        let client = self.touch(id);
        client.acked_below = client.acked_below.max(acked_below);
        client.answers = client.answers.split_off(&client.acked_below);
        let answer = client.answers.get(&id.serial).cloned();
        self.trim();
        answer
    }

    /// Ends a request with its answer, unless it is over.
    pub(super) fn finish(&mut self, id: RequestId, answer: KeptAnswer) {
        if !self.is_over(id) {
            self.touch(id).answers.insert(id.serial, answer);
            self.trim();
        }
    }

    /// True if it was answered or given up.
    pub(super) fn is_over(&self, RequestId { client, serial }: RequestId) -> bool {
        let client = self.clients.get(&client);
        client.is_some_and(|it| serial < it.acked_below || it.answers.contains_key(&serial))
    }

    fn touch(&mut self, id: RequestId) -> &mut ClientRequests {
        self.uses = self.uses.saturating_add(1);
        let client = self.clients.entry(id.client).or_default();
        client.last_use = self.uses;
        client
    }

    /// Forgets the clients that were heard of longest ago.
    fn trim(&mut self) {
        let mut bytes: usize = self.clients.values().map(ClientRequests::bytes).sum();
        while bytes > MAX_BYTES
            && let Some((&oldest, client)) = self.clients.iter().min_by_key(|(_, it)| it.last_use)
        {
            bytes -= client.bytes();
            self.clients.remove(&oldest);
        }
    }
}

fn decode_response(input: &mut Reader<'_>) -> Result<Option<Vec<u8>>, DecodeError> {
    let bytes = count_within("length of an answer", 0..=MAX_ANSWER_BYTES);
    bool::decode_from(input)?.then(|| bytes(input)).transpose()
}

fields!(RequestId { client, serial });
fields!(KeptAnswer {
    fingerprint,
    response: decode_response,
});
fields!(ClientRequests {
    last_use,
    acked_below,
    answers,
});
fields!(Requests { uses, clients });
