//! The fast path for input that holds nothing but `GET`s: their keys are read together, straight from the buffer.
//!
//! Invariants: a command is consumed only when it is answered, so whatever is unusual is left to the general path; no
//! reply shows an earlier moment than the one before it.

use std::{sync::LazyLock, time::Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use lockstep_model::cache::id::{Kind, MAX_KEY_BYTES};

use super::Session;
use crate::{
    service::{
        cache::{entry::Caches, program::Entry},
        redis::{
            commands::{self, Command},
            number,
            reply::{Error, Reply},
            reply_charge::ReplyCharge,
        },
    },
    telemetry::metrics,
};

/// What comes before the length of the key.
const HEADER: &[u8] = b"*2\r\n$3\r\nget\r\n$";
/// Commands that are answered together: up to a quarter of a mebibyte of small values.
const MAX_GETS: usize = 256;
/// What a `GET` counts against its caller's limit beside its key, as on the general path.
const GET_BYTES: usize = "get".len() + 2 * size_of::<Bytes>();

static GET: LazyLock<Option<&'static Command>> = LazyLock::new(|| commands::named(b"get"));

impl Session {
    /// Answers the `GET`s at the start of `input`, which must be the start of a command. False unless it has answered all.
    pub(in crate::frontend::redis) async fn answer_gets(&mut self, input: &mut BytesMut) -> bool {
        let is_plain = self.takes_commands()
            && self.batch.is_empty()
            && self.caller.is_some()
            && !self.is_refusing()
            && !self.transaction.is_open()
            && !self.tracking.is_on()
            && !self.muting.is_muted()
            && self.subscriptions.count() == 0;
        let Some(keys) = is_plain.then(|| leading_gets(input)).flatten() else {
            return false;
        };
        let (Some(database), Some(get)) = (self.selected.fresh(), *GET) else {
            return false;
        };
        let began = Instant::now();
        let (mut entries, missed) = database.read_local(&keys);
        if !missed.is_empty()
            && let Some(rest) = database.read_remote(missed).await
        {
            entries.extend(rest);
            metrics::get().redis.ran(true, began.elapsed());
        }
        let (mut used, mut answered) = (0, 0);
        for (key, entry) in keys.iter().zip(entries) {
            let bytes = entry.value.as_ref().map_or(0, |it| it.as_bytes().len());
            let base = self.charge.bytes();
            let mut room = ReplyCharge::of_connection(&mut self.charge, base);
            if room.encode(bytes).is_err() {
                break;
            }
            used += encoded_len(key);
            if let Err(error) = self.answer_get(get, key, entry) {
                get.count(1);
                self.observer().rejected(get);
                self.refuse(error);
                break;
            }
            answered += 1;
        }
        let (done, left) = keys.split_at(answered);
        get.count(answered as u64);
        self.observer().got(get, done, began.elapsed());
        let is_done = left.is_empty();
        input.advance(used);
        is_done
    }

    /// Admitted only now, so that a command which is left to the general path is not counted twice.
    fn answer_get(&mut self, get: &Command, key: &[u8], entry: Entry) -> Result<(), Error> {
        let caller = self.caller().ok_or(super::handshake::NO_AUTH)?;
        let command = self.on_selected("get", false);
        Caches::admit(caller, GET_BYTES + key.len(), Some(command))?;
        let reply = match entry.value {
            Some(value) if value.kind() != Kind::Bytes => {
                self.observer().failed(get);
                Reply::Error(Error::WRONG_TYPE)
            }
            value => Reply::value(value),
        };
        reply.encode(self.protocol, &mut self.replies);
        Ok(())
    }
}

/// The keys of the first `GET`s. None if another command follows: they then share its round trip.
fn leading_gets(mut input: &[u8]) -> Option<Vec<&[u8]>> {
    let mut keys = Vec::new();
    while keys.len() < MAX_GETS
        && let Some((key, rest)) = parse_get(input)
    {
        keys.push(key);
        input = rest;
    }
    let may_be_get = input
        .iter()
        .zip(HEADER)
        .all(|(byte, wanted)| byte.eq_ignore_ascii_case(wanted));
    (may_be_get && !keys.is_empty()).then_some(keys)
}

/// The key of a whole `GET` in its usual encoding, and the input behind it.
fn parse_get(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = input.split_at_checked(HEADER.len())?;
    if !header.eq_ignore_ascii_case(HEADER) {
        return None;
    }
    let digits = rest.iter().take(5).position(|&byte| byte == b'\r')?;
    let (length, rest) = rest.split_at_checked(digits)?;
    let length = usize::try_from(number::integer(length)?).ok()?;
    let (key, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    let rest = rest.strip_prefix(b"\r\n")?;
    let is_usual =
        (1..=MAX_KEY_BYTES).contains(&length) && encoded_len(key) + rest.len() == input.len();
    is_usual.then_some((key, rest))
}

fn encoded_len(key: &[u8]) -> usize {
    let digits = key.len().checked_ilog10().unwrap_or(0) as usize + 1;
    HEADER.len() + digits + key.len() + 2 * "\r\n".len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::redis::request::{Limits, Parser};

    #[test]
    fn whatever_it_takes_for_a_get_the_parser_reads_alike() {
        let whole = b"*2\r\n$3\r\nGeT\r\n$10\r\nk\r\n3456789\r\n*";
        assert_eq!(leading_gets(whole), Some(vec![&b"k\r\n3456789"[..]]));
        assert_eq!(leading_gets(&[&whole[..], &b"3"[..]].concat()), None);
        for at in 0..whole.len() {
            for byte in 0..=u8::MAX {
                let (mut changed, mut longer) = (whole.to_vec(), whole.to_vec());
                changed[at] = byte;
                longer.insert(at, byte);
                for input in [&changed[..], &longer[..], &whole[..at]] {
                    let Some((key, _)) = parse_get(input) else {
                        continue;
                    };
                    let mut rest = BytesMut::from(input);
                    let args = Parser::default().next(&mut rest, Limits::CLIENT);
                    let args = args.unwrap().unwrap();
                    assert_eq!(commands::word(&args[0]), "get");
                    assert_eq!((&args[1][..], &rest[..]), (key, &input[encoded_len(key)..]));
                }
            }
        }
    }
}
