//! Rewrites the constructs of Lua 5.1 that mean something else in Luau.
//!
//! - `a .. b` becomes `a .. __join .. b`, which writes numbers with 14 digits: see `lua51.lua`.
//! - A function with `...` gets its table `arg`.
//! - `\x`, `\u` and `\z` in a string are plain letters.
//!
//! Invariant: every token stays on its line.

use memchr::{memchr2, memmem};

pub(super) fn translate(source: &[u8]) -> Vec<u8> {
    let uses_arg = tokens(source).any(|token| token == b"arg");
    // A script's own metamethod would get `__join` as its operand.
    let may_join = memmem::find(source, b"__concat").is_none();
    let (mut luau, mut in_signature, mut is_variadic) = (Vec::new(), false, false);
    for token in tokens(source) {
        if matches!(token, [b'"' | b'\'', ..]) {
            copy_string(token, &mut luau);
        } else {
            luau.extend_from_slice(token);
        }
        match token {
            b".." if may_join => luau.extend_from_slice(b" __join .. "),
            b"function" => (in_signature, is_variadic) = (true, false),
            b"..." => is_variadic = true,
            b")" if in_signature => {
                in_signature = false;
                if is_variadic && uses_arg {
                    luau.extend_from_slice(b" local arg = __pack(...); ");
                }
            }
            _ => {}
        }
    }
    luau
}

fn copy_string(literal: &[u8], to: &mut Vec<u8>) {
    let mut is_escaped = false;
    for &byte in literal {
        if is_escaped && matches!(byte, b'x' | b'u' | b'z') {
            to.pop();
        }
        to.push(byte);
        is_escaped = byte == b'\\' && !is_escaped;
    }
}

/// Comments, strings, words and runs of dots; any other byte by itself.
fn tokens(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
        let length = match rest {
            [] => return None,
            [b'-', b'-', text @ ..] => {
                2 + long_bracket(text)
                    .or_else(|| memchr2(b'\n', b'\r', text))
                    .unwrap_or(text.len())
            }
            [b'[', ..] => long_bracket(rest).unwrap_or(1),
            [quote @ (b'"' | b'\''), text @ ..] => 2 + quoted(text, *quote),
            [b'.', b'.', b'.', ..] => 3,
            [b'.', b'.', ..] => 2,
            _ => rest.iter().take_while(is_in_word).count().max(1),
        };
        let (token, after) = rest.split_at(length.min(rest.len()));
        rest = after;
        Some(token)
    })
}

/// The bytes before the closing quote.
fn quoted(text: &[u8], quote: u8) -> usize {
    let mut at = 0;
    while let Some(&byte) = text.get(at).filter(|byte| **byte != quote) {
        at += if byte == b'\\' { 2 } else { 1 };
    }
    at
}

/// The length of such as `[==[ ... ]==]`, if the text begins with one.
fn long_bracket(text: &[u8]) -> Option<usize> {
    let inner = text.strip_prefix(b"[")?;
    let (level, after) = inner.split_at(inner.iter().take_while(|byte| **byte == b'=').count());
    after.starts_with(b"[").then(|| {
        let end = [&b"]"[..], level, b"]"].concat();
        memmem::find(text, &end).map_or(text.len(), |at| at + end.len())
    })
}
