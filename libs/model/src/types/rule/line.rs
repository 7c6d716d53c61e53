//! A rule as people write it: perhaps with a comment, or with its name in quotes.
//!
//! Invariant: a line means what it looks like, or is refused. A name in double quotes is taken as it is.

use super::{BadRule, Rule, first_word};
use crate::types::text::{is_control, without_comment};

/// Why a line is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// It is no rule.
    #[error(transparent)]
    Rule(#[from] BadRule),
    /// Its author has probably meant another name.
    #[error("{0}; if this is part of the name, put the whole name in double quotes")]
    Ambiguous(&'static str),
}

/// Reads `SERVICE VERB NAME # comment`.
///
/// # Errors
/// If it is no rule, or looks like another one than it would be.
pub fn parse(line: &str) -> Result<Rule, LineError> {
    let (service, rest) = first_word(line.trim());
    let (verb, rest) = first_word(rest);
    // A wrong service or verb explains more than an odd name does.
    Rule::new(service, verb, "*")?;
    let name = quoted(rest).map_or_else(|| unquoted(rest), Ok);
    Ok(Rule::new(
        service,
        verb,
        name.map_err(LineError::Ambiguous)?,
    )?)
}

fn quoted(text: &str) -> Option<&str> {
    let (name, rest) = text.strip_prefix('"')?.split_once('"')?;
    without_comment(rest).is_empty().then_some(name)
}

fn unquoted(text: &str) -> Result<&str, &'static str> {
    let name = without_comment(text);
    let comment = text.strip_prefix(name).unwrap_or_default();
    // As in `order #1` and `#general`.
    let tag = comment
        .strip_prefix(' ')
        .unwrap_or(comment)
        .strip_prefix('#');
    let is_tag = tag.is_some_and(|tag| tag.starts_with(char::is_alphanumeric));
    let is_invisible = |c| {
        is_control(c)
            || matches!(
                c,
                '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}'
            )
    };
    if (is_tag && !name.ends_with('*')) || name.contains("# ") || name.contains("*#") {
        Err("a comment needs a space before and after its #")
    } else if [" //", " --", " ;", "; "]
        .iter()
        .any(|mark| name.contains(mark))
    {
        Err("only # begins a comment")
    } else if name.starts_with(['"', '\'', '“', '‘', '`']) {
        Err("only one pair of straight double quotes can enclose the name")
    } else if name.ends_with([',', ';'])
        || [", ", "  ", "\t", "* "]
            .iter()
            .any(|gap| name.contains(gap))
    {
        Err("a rule has one name, so write a rule for each")
    } else if name.strip_suffix('*').unwrap_or(name).contains('*') {
        Err("* is a wildcard only at the end of the name")
    } else if name.contains(is_invisible) {
        Err("the name has an invisible character")
    } else {
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_means_what_it_looks_like() {
        for (written, name) in [
            ("*   # the on-call team", "*"),
            ("* #on-call", "*"),
            ("orders\t#shop", "orders"),
            ("a b/* # \"c\", d", "a b/*"),
            ("build#7", "build#7"),
            ("\"order #1\" # the first", "order #1"),
            ("\"*\"", "*"),
        ] {
            assert_eq!(
                parse(&format!("lock use {written}")).unwrap().words(),
                ["lock", "use", name]
            );
        }
    }

    #[test]
    fn a_line_that_misleads_is_refused() {
        for written in [
            "# nothing",
            "order #1",
            "*# all",
            "a# b",
            "a // b",
            "a ; b",
            "a -- b",
            "a;",
            "'a'",
            "\"a",
            "\"a\" \"b\"",
            "a, b",
            "a\tb",
            "a/* b/*",
            "*.fifo",
            "a/**",
            "a\u{200b}",
        ] {
            assert!(parse(&format!("lock use {written}")).is_err(), "{written}");
        }
    }
}
