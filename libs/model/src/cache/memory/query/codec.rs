//! The encoding of questions and answers.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{CacheAnswer, CacheQuery, Changes, KeyView, NamespaceView};
use crate::{
    cache::{
        id::MAX_KEY_BYTES,
        memory::{
            Usage,
            row::{COLLECTION, put_body, take_body},
        },
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, count_within, fields, put, tagged},
};

tagged!(CacheQuery, "cache query", {
    1 => Describe { namespace },
    2 => List { after, limit },
    3 => Get { key },
    4 => Scan { namespace, prefix: count_within("prefix's length", 0..=MAX_KEY_BYTES), after, limit },
    5 => Agents,
    6 => Changes { namespace, prefix: count_within("prefix's length", 0..=MAX_KEY_BYTES), after },
});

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
        match &self.collection {
            Some(size) => put(out, COLLECTION, &[&self.kind, size]),
            None => put_body(out, self.body, self.kind),
        }
        self.expires.encode_into(out);
        self.answers.encode_into(out);
    }
}

impl Decode for KeyView {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = Decode::decode_from(input)?;
        let ((body, kind), collection) = match input.byte()? {
            COLLECTION => {
                let (kind, size) = Decode::decode_from(input)?;
                ((None, kind), Some(size))
            }
            tag => (take_body(tag, input)?, None),
        };
        Ok(Self {
            version,
            body,
            collection,
            kind,
            expires: Decode::decode_from(input)?,
            answers: Decode::decode_from(input)?,
        })
    }
}
