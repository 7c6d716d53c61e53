//! `XADD`, `XTRIM` and `XSETID`.
//!
//! Invariant: a generated id follows the stream's last id, which is replicated. So neither a new leader nor a wrong clock
//! makes ids go back.

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{Counters, StreamEdit, StreamId, encode_fields};

use super::{
    delete::References,
    edit, id_reply, load, now, parse_id,
    trim::{Threshold, Trim},
};
use crate::service::redis::{
    commands::{split, word},
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

const NOT_ASCENDING: Error = Error::fixed(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);

/// The id that `XADD` asks for.
#[derive(Clone, Copy, Default)]
enum NewId {
    #[default]
    Generated,
    /// The next one in this millisecond.
    Within(u64),
    Exact(StreamId),
}

/// Of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    trim: Trim,
    keeps_absent: bool,
    id: NewId,
}

impl Options {
    /// Also returns the arguments after the id.
    fn parse(mut args: &[Bytes], is_add: bool) -> Result<(Self, &[Bytes]), Error> {
        let mut options = Self::default();
        while let Some(option) = args.split_off_first() {
            match (word(option).as_str(), args) {
                (name @ ("maxlen" | "minid"), [_, ..]) => {
                    args = options.parse_threshold(name == "maxlen", args)?;
                }
                ("limit", [limit, rest @ ..]) => {
                    options.trim.limit = Some(not_negative(limit, "LIMIT")?);
                    args = rest;
                }
                ("nomkstream", _) if is_add => options.keeps_absent = true,
                (name @ ("idmp" | "idmpauto"), [_, ..]) if is_add => {
                    return Err(Error::unserved_option(name));
                }
                (name, _)
                    if options.trim.references.is_none() && References::named(name).is_some() =>
                {
                    options.trim.references = References::named(name);
                }
                _ if is_add => {
                    options.id = NewId::parse(option)?;
                    break;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        let complaint = if options.trim.threshold.is_none() && options.trim.limit > Some(0) {
            "LIMIT cannot be used without specifying a trimming strategy"
        } else if options.trim.threshold.is_none() && !is_add {
            "XTRIM must be called with a trimming strategy"
        } else if options.trim.limit.is_some() && !options.trim.is_approximate {
            "LIMIT cannot be used without the special ~ option"
        } else {
            return Ok((options, args));
        };
        Err(Error::new(format_args!("syntax error, {complaint}")))
    }

    /// Returns the arguments after it.
    fn parse_threshold<'a>(
        &mut self,
        is_length: bool,
        args: &'a [Bytes],
    ) -> Result<&'a [Bytes], Error> {
        if self.trim.threshold.is_some() {
            return Err(Error::new(
                "syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let (value, rest) = match args {
            [sign, value, rest @ ..] if sign == "~" || sign == "=" => {
                self.trim.is_approximate = sign == "~";
                (value, rest)
            }
            _ => args.split_first().ok_or(Error::SYNTAX)?,
        };
        self.trim.threshold = Some(match is_length {
            true => Threshold::MaxLen(not_negative(value, "MAXLEN")?),
            false => Threshold::MinId(parse_id(value, 0)?),
        });
        Ok(rest)
    }
}

fn not_negative(text: &[u8], option: &str) -> Result<usize, Error> {
    let number = usize::try_from(number::argument(text)?);
    number.map_err(|_| Error::new(format_args!("The {option} argument must be >= 0.")))
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, Error> {
        Ok(match text.strip_suffix(b"-*") {
            Some(ms) if !ms.contains(&b'-') => Self::Within(parse_id(ms, 0)?.ms),
            None if text == b"*" => Self::Generated,
            Some(_) | None => Self::Exact(parse_id(text, 0)?),
        })
    }

    fn after(self, last: StreamId, unix_ms: u64) -> Result<StreamId, Error> {
        let generated = last.generate_next(unix_ms).ok_or(Error::fixed(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        let id = match self {
            Self::Generated => generated,
            Self::Within(ms) if ms == last.ms => StreamId::new(ms, last.sequence.saturating_add(1)),
            Self::Within(ms) => StreamId::new(ms, 0),
            Self::Exact(id) => id,
        };
        (id > last).then_some(id).ok_or(NOT_ASCENDING)
    }
}

pub(super) fn xadd(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], args) = split(args)?;
    let (options, parts) = Options::parse(args, true)?;
    if parts.is_empty() || !parts.len().is_multiple_of(2) {
        return Err(Error::arity("xadd"));
    }
    if matches!(options.id, NewId::Exact(id) if id == StreamId::MIN) {
        return Err(Error::new(
            "The ID specified in XADD must be greater than 0-0",
        ));
    }
    let collection = load(store, key)?;
    if options.keeps_absent && !collection.stream().exists() {
        return Ok(Reply::Nil);
    }
    let last_id = collection.stream().counters().last_id;
    drop(collection);
    let (id, fields) = (
        options.id.after(last_id, now(store))?,
        &encode_fields(parts),
    );
    edit(store, key, StreamEdit::Add { id, fields })?;
    store.notify(b't', "xadd", key);
    if options.trim.run(store, key)? > 0 {
        store.notify(b't', "xtrim", key);
    }
    Ok(id_reply(id))
}

pub(super) fn xtrim(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], args) = split(args)?;
    let (options, _) = Options::parse(args, false)?;
    options.trim.run(store, key).map(Reply::count)
}

pub(super) fn xsetid(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let too_small = |than: &str| {
        Error::new(format_args!(
            "The ID specified in XSETID is smaller than the {than}"
        ))
    };
    let ([key, last_id], options) = split(args)?;
    let last_id = parse_id(last_id, 0)?;
    let (mut added, mut deleted) = (None, StreamId::MIN);
    for option in options.chunks(2) {
        let ([name, value], _) = split(option)?;
        match word(name).as_str() {
            "entriesadded" => {
                let count = u64::try_from(number::argument(value)?);
                added = Some(count.map_err(|_| Error::new("entries_added must be positive"))?);
            }
            "maxdeletedid" => deleted = parse_id(value, 0)?,
            _ => return Err(Error::SYNTAX),
        }
        if last_id < deleted {
            return Err(too_small("provided max_deleted_entry_id"));
        }
    }
    let collection = load(store, key)?;
    let stream = collection.stream();
    if !stream.exists() {
        return Err(Error::NO_SUCH_KEY);
    }
    let old = stream.counters();
    if last_id < old.max_deleted_id {
        return Err(Error::new(
            "The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    if stream.entries_after(last_id).next().is_some() {
        return Err(too_small("target stream top item"));
    }
    if added.is_some_and(|added| added < stream.length() as u64) {
        return Err(Error::new(
            "The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    let counters = Counters {
        last_id,
        max_deleted_id: match deleted == StreamId::MIN {
            true => old.max_deleted_id,
            false => deleted,
        },
        entries_added: added.unwrap_or(old.entries_added),
    };
    edit(store, key, StreamEdit::SetCounters(counters))?;
    Ok(Reply::OK)
}
