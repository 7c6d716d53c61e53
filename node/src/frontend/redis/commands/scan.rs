//! The arguments of `SCAN` and `HSCAN`.
//!
//! Invariant: both refuse the same mistakes with the same errors.

use bytes::Bytes;
use lockstep_model::cache::id::Kind;

use super::word;
use crate::frontend::redis::{glob::Glob, number, reply::Error};

/// What `TYPE` calls a kind.
pub(super) const fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bytes => "string",
        Kind::Hash => "hash",
    }
}

pub(in crate::frontend::redis) fn cursor(text: &[u8]) -> Result<u64, Error> {
    let cursor = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    cursor.ok_or(Error::fixed("ERR invalid cursor"))
}

/// What follows the cursor.
pub(in crate::frontend::redis) struct Options<'a> {
    pub(in crate::frontend::redis) pattern: Glob<'a>,
    pub(in crate::frontend::redis) count: usize,
    pub(super) type_name: Option<String>,
}

impl<'a> Options<'a> {
    pub(in crate::frontend::redis) fn parse(args: &'a [Bytes]) -> Result<Self, Error> {
        let mut options = Self {
            pattern: Glob::ALL,
            count: 10,
            type_name: None,
        };
        for pair in args.chunks(2) {
            let [name, value] = pair else {
                return Err(Error::SYNTAX);
            };
            match word(name).as_str() {
                "match" => options.pattern = Glob::new(value)?,
                "count" => {
                    let count = usize::try_from(number::argument(value)?).ok();
                    options.count = count.filter(|&count| count > 0).ok_or(Error::SYNTAX)?;
                }
                "type" => options.type_name = Some(word(value)),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }

    pub(in crate::frontend::redis) fn selects(&self, key: &[u8], kind: Kind) -> bool {
        let wanted = self.type_name.as_deref();
        wanted.is_none_or(|wanted| wanted == type_name(kind)) && self.pattern.matches(key)
    }
}
