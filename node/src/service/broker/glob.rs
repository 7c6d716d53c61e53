//! Redis's patterns: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape.
//!
//! Invariant: matching takes at most the product of both lengths in steps, and no recursion.

/// True if the pattern matches the whole text.
#[must_use]
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // What follows the last star, and where in the text that was tried. Earlier stars never need another try.
    let mut star = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            star = Some((rest, text));
            continue;
        }
        let [byte, tail @ ..] = text else {
            return pattern.is_empty();
        };
        if let Some(rest) = step(pattern, *byte) {
            (pattern, text) = (rest, tail);
        } else if let Some((rest, [_, later @ ..])) = star {
            (pattern, text) = (rest, later);
            star = Some((rest, later));
        } else {
            return false;
        }
    }
}

/// The rest of the pattern, if its first element matches the byte.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', class @ ..] => in_class(class, byte, false),
        [b'[', class @ ..] => in_class(class, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

fn in_class(mut class: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (found == wanted).then_some(class),
            [b']', rest @ ..] => return (found == wanted).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}
