//! A rule as people write it: perhaps with a comment, or with its name in quotes.
//!
//! Invariant: a line means what it looks like, or comes with a warning. A name in double quotes is taken as it is.

use super::{BadRule, Rule, first_word};
use crate::types::text::{is_control, without_comment};

/// Why a line does not mean what it looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    /// It is no rule.
    #[error(transparent)]
    Rule(#[from] BadRule),
    /// Its author has probably meant another name.
    #[error("{0}; if this is part of the name, put the whole name in double quotes")]
    Ambiguous(&'static str),
}

/// Reads `SERVICE VERB NAME # comment`. Release 0.2.0 took all after the verb as the name. A misleading line keeps that
/// meaning, so that nodes still start after an upgrade, and comes with a warning to show.
///
/// # Errors
/// If it is no rule.
pub fn parse(line: &str) -> Result<(Rule, Option<String>), BadRule> {
    let doubt = match parse_strictly(line) {
        Ok(rule) => return Ok((rule, None)),
        Err(doubt) => doubt,
    };
    let rule: Rule = line.parse()?;
    let [.., name] = rule.words();
    let warning = format!("{name:?} is taken as one name: {doubt}");
    Ok((rule, Some(warning)))
}

fn parse_strictly(line: &str) -> Result<Rule, LineError> {
    let (service, rest) = first_word(line.trim());
    let (verb, rest) = first_word(rest);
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
                parse(&format!("lock use {written}")),
                Ok((Rule::new("lock", "use", name).unwrap(), None))
            );
        }
    }

    #[test]
    fn a_line_that_misleads_keeps_its_released_meaning_with_a_warning() {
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
            let line = format!("lock use {written}");
            let parsed = parse(&line).map(|(rule, warning)| (rule, warning.is_some()));
            assert_eq!(
                parsed,
                line.parse().map(|rule: Rule| (rule, true)),
                "{written}"
            );
        }
    }
}
