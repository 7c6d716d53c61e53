//! Finds where encoded replies end, so that others can be put between those of one program.
//!
//! Invariant: it only skips bytes, so a reply of any depth takes no stack and no memory.

use super::number;

/// The mark and the length in the first line, and what follows that. Nil has no length.
pub(crate) fn header(replies: &[u8]) -> (u8, Option<usize>, &[u8]) {
    let end = memchr::memchr(b'\n', replies).map_or(replies.len(), |end| end + 1);
    let (line, rest) = replies.split_at(end);
    let (mark, digits) = line.trim_ascii_end().split_first().unwrap_or((&0, &[]));
    let length = number::integer(digits).and_then(|length| length.try_into().ok());
    (*mark, length, rest)
}

/// Takes the first reply off.
pub(crate) fn next<'a>(replies: &mut &'a [u8]) -> &'a [u8] {
    let (all, mut missing) = (*replies, 1_usize);
    while missing > 0 && !replies.is_empty() {
        let (mark, length, rest) = header(replies);
        (*replies, missing) = match (mark, length) {
            (b'$' | b'=', Some(bytes)) => (rest.get(bytes + 2..).unwrap_or_default(), missing - 1),
            (b'*' | b'~' | b'>', Some(items)) => (rest, (missing - 1).saturating_add(items)),
            (b'%', Some(pairs)) => (rest, (missing - 1).saturating_add(2 * pairs)),
            _ => (rest, missing - 1),
        };
    }
    all.split_at(all.len() - replies.len()).0
}

/// The contents of encoded bulk strings.
pub(crate) fn bulks(mut encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (_, length, rest) = header(next(&mut encoded));
        rest.get(..length?)
    })
}

pub(crate) fn is_nil(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}
