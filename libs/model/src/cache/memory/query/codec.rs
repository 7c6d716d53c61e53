//! The encoding of questions and answers.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{CacheAnswer, CacheQuery, Changes, KeyView, NamespaceView};
use crate::{
    cache::{
        id::MAX_KEY_BYTES,
        memory::{
            Usage,
            row::{put_body, take_body},
        },
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, bounded_list, fields, put, tagged},
};

impl Encode for CacheQuery {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Describe { namespace } => put(out, 1, &[namespace]),
            Self::List { after, limit } => put(out, 2, &[after, limit]),
            Self::Get { key } => put(out, 3, &[key]),
            Self::Scan {
                namespace,
                prefix,
                after,
                limit,
            } => put(out, 4, &[namespace, prefix, after, limit]),
            Self::Agents => out.push(5),
            Self::Changes {
                namespace,
                prefix,
                after,
            } => put(out, 6, &[namespace, prefix, after]),
        }
    }
}

impl Decode for CacheQuery {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            1 => Self::Describe {
                namespace: Decode::decode_from(input)?,
            },
            2 => Self::List {
                after: Decode::decode_from(input)?,
                limit: Decode::decode_from(input)?,
            },
            3 => Self::Get {
                key: Decode::decode_from(input)?,
            },
            4 => Self::Scan {
                namespace: Decode::decode_from(input)?,
                prefix: bounded_list(input, "prefix's length", 0, MAX_KEY_BYTES)?,
                after: Decode::decode_from(input)?,
                limit: Decode::decode_from(input)?,
            },
            5 => Self::Agents,
            6 => Self::Changes {
                namespace: Decode::decode_from(input)?,
                prefix: bounded_list(input, "prefix's length", 0, MAX_KEY_BYTES)?,
                after: Decode::decode_from(input)?,
            },
            tag => {
                let what = "cache query";
                return Err(DecodeError::UnknownTag { what, tag });
            }
        })
    }
}

tagged!(CacheAnswer, "cache answer", {
    1 => Namespace(view),
    2 => Namespaces(views),
    3 => Key(view),
    4 => Keys { now, keys },
    5 => Agents(agents),
    6 => Changes { now, changes },
});

tagged!(Changes, "changes of the cache", {
    1 => Keys { to, keys },
    2 => Missed { to },
    3 => NoPosition,
    4 => Gone,
});

fields!(NamespaceView {
    namespace,
    revision,
    definition,
    usage,
    unsaved
});
fields!(Usage { keys, bytes });

impl Encode for KeyView {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.version.encode_into(out);
        put_body(out, self.body, self.kind);
        self.expires.encode_into(out);
        self.answers.encode_into(out);
    }
}

impl Decode for KeyView {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (version, (body, kind)) = (Decode::decode_from(input)?, take_body(input)?);
        Ok(Self {
            version,
            body,
            kind,
            expires: Decode::decode_from(input)?,
            answers: Decode::decode_from(input)?,
        })
    }
}
