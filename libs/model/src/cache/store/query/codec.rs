//! The encoding of questions and answers.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{CacheAnswer, CacheQuery, Changes, KeyCount, KeyView, NamespaceView};
use crate::{
    cache::{
        id::{Kind, MAX_KEY_BYTES},
        store::{
            Usage,
            row::{COLLECTION, PATCHED, put_body, take_body},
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
    42 => GetPatched { key },
    43 => Count { namespace },
});

tagged!(CacheAnswer, "cache answer", {
    1 => Namespace(view),
    2 => Namespaces(views),
    3 => Key(view),
    4 => Keys { now, keys },
    5 => Agents(agents),
    6 => Changes { now, changes },
    42 => Patched(view, patches),
    43 => Count(count),
    44 => Flushing,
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
fields!(KeyCount {
    keys,
    expiring,
    mean_ttl
});

impl Encode for KeyView {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.version.encode_into(out);
        match &self.collection {
            Some(size) => put(out, COLLECTION, &[&self.kind, size]),
            None => match self.body.zip(self.patched_length) {
                Some((body, length)) => put(out, PATCHED, &[&body, &length]),
                None => put_body(out, self.body, self.kind),
            },
        }
        self.expires.encode_into(out);
        self.answers.encode_into(out);
    }
}

impl Decode for KeyView {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = Decode::decode_from(input)?;
        let mut patched_length = None;
        let ((body, kind), collection) = match input.byte()? {
            COLLECTION => {
                let (kind, size) = Decode::decode_from(input)?;
                ((None, kind), Some(size))
            }
            PATCHED => {
                let (body, length) = Decode::decode_from(input)?;
                patched_length = Some(length);
                ((Some(body), Kind::Bytes), None)
            }
            tag => (take_body(tag, input)?, None),
        };
        Ok(Self {
            version,
            body,
            patched_length,
            collection,
            kind,
            expires: Decode::decode_from(input)?,
            answers: Decode::decode_from(input)?,
        })
    }
}
