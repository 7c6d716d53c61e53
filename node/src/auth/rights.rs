//! The file `rights`: rules that a node has without asking the cluster.
//!
//! Invariant: a file with one wrong line gives no rules at all.

use std::{collections::HashMap, str::FromStr};

use lockstep_model::rule::{BadRule, Rule, line};

/// Stands for every caller that is known.
pub(super) const EVERYBODY: &str = "*";

/// The rules, by whom they are for.
#[derive(Clone, Debug, Default)]
pub(super) struct Rights {
    rules: HashMap<String, Vec<Rule>>,
}

/// A line that is no rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "rights, line {line}: {what}; a rule is `WHO SERVICE VERB NAME`, such as `orders lock use orders/*`"
)]
pub struct RightsError {
    line: usize,
    what: BadRule,
}

impl Rights {
    pub(super) fn of<'a>(&'a self, who: &str) -> impl Iterator<Item = &'a Rule> + use<'a> {
        self.rules.get(who).into_iter().flatten()
    }

    /// Those who have a rule.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.keys().map(String::as_str)
    }
}

/// True if this looks like a pattern, a list or a quoted name, although it is taken as one caller's name.
fn is_misleading(who: &str) -> bool {
    (who != EVERYBODY && who.contains('*'))
        || who.contains([',', ';'])
        || who.starts_with(['"', '\''])
}

impl FromStr for Rights {
    type Err = RightsError;

    fn from_str(text: &str) -> Result<Self, RightsError> {
        let mut rights = Self::default();
        for (at, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (who, rule) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            if is_misleading(who) {
                tracing::warn!(
                    "rights, line {}: {who:?} is taken as one caller's name; write one whole name without quotes, or * alone for everybody",
                    at + 1
                );
            }
            let is_quoted = rule.contains('"');
            let (rule, warning) =
                line::parse(rule).map_err(|what| RightsError { line: at + 1, what })?;
            let [.., name] = rule.words();
            if let Some(warning) = warning {
                tracing::warn!("rights, line {}: {warning}", at + 1);
            } else if !is_quoted && name.contains([' ', ',']) {
                tracing::warn!(
                    "rights, line {}: {name:?} is one name; write a rule for each name, or put this one in double quotes",
                    at + 1
                );
            }
            rights.rules.entry(who.to_owned()).or_default().push(rule);
        }
        Ok(rights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_callers_is_misleading() {
        let callers = ["shop,ops", "team-*", "*", "system:serviceaccount:shop:web"];
        assert_eq!(callers.map(is_misleading), [true, true, false, false]);
    }
}
