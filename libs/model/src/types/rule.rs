//! Rules: what may be done with which names.
//!
//! Invariant: rules only allow. Names are compared byte by byte; a pattern that ends with `*` covers all names that begin
//! with the rest of it.

pub mod line;

use std::fmt::{self, Display};

use crate::codec::{Decode, DecodeError, Encode, Reader, Sink, put_text};

/// Longest pattern in bytes: the longest name of a lock, and a `*`.
pub const MAX_PATTERN_BYTES: usize = 513;

/// A service that clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Locks and sessions.
    Lock,
    /// Queues.
    Queue,
    /// The cache, by namespace.
    Cache,
    /// Nodes, shards, backups, users.
    Cluster,
}

/// What is done. [`Verb::includes`] says which verbs allow others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// See that something exists, with its settings and counts. Every verb includes it, so rules have no word for it.
    Describe,
    /// Also look at what it holds.
    Read,
    /// Send messages to a queue or topic.
    Publish,
    /// Take messages from a queue, and subscribe to a topic.
    Consume,
    /// Send a queue's dead letters back.
    Redrive,
    /// Take and release locks, send and take messages, write keys.
    Use,
    /// Create, change and delete queues and namespaces; change the cluster.
    Admin,
}

/// What it is done with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What<'a> {
    /// Something of this name.
    Name(&'a [u8]),
    /// All whose names begin so.
    Prefix(&'a [u8]),
    /// Everything of the service.
    All,
    /// The caller's own session, or what has no name.
    Something,
}

/// Allows a verb on some names of a service. Written `SERVICE VERB NAMES`, such as `lock use orders/*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// None: all.
    service: Option<Service>,
    verb: Verb,
    pattern: String,
}

/// Why words are no rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRule {
    /// The service is unknown.
    #[error("the service must be lock, queue, cache, cluster or *")]
    Service,
    /// The verb is unknown.
    #[error(
        "the verb must be read, use or admin, or for the service queue also publish, consume or redrive"
    )]
    Verb,
    /// The pattern is empty.
    #[error("it names nothing; * stands for everything")]
    NoNames,
    /// The pattern is too long.
    #[error("the name must have at most {MAX_PATTERN_BYTES} bytes")]
    LongName,
}

impl Rule {
    /// Reads a rule from its three words.
    ///
    /// # Errors
    /// With the word that is wrong.
    pub fn new(service: &str, verb: &str, names: &str) -> Result<Self, BadRule> {
        let mut services = [
            Service::Lock,
            Service::Queue,
            Service::Cache,
            Service::Cluster,
        ]
        .into_iter();
        let service = match service {
            "*" => None,
            word => Some(
                services
                    .find(|one| one.as_str() == word)
                    .ok_or(BadRule::Service)?,
            ),
        };
        let of_queues = [Verb::Publish, Verb::Consume, Verb::Redrive].into_iter();
        let of_queues = of_queues.filter(|_| service == Some(Service::Queue));
        let mut verbs = of_queues.chain([Verb::Read, Verb::Use, Verb::Admin]);
        let verb = verbs
            .find(|one| one.as_str() == verb)
            .ok_or(BadRule::Verb)?;
        match names.len() {
            0 => Err(BadRule::NoNames),
            1..=MAX_PATTERN_BYTES => Ok(Self {
                service,
                verb,
                pattern: names.to_owned(),
            }),
            _ => Err(BadRule::LongName),
        }
    }

    /// The words that [`Self::new`] takes.
    #[must_use]
    pub fn words(&self) -> [&str; 3] {
        [
            self.service.map_or("*", Service::as_str),
            self.verb.as_str(),
            &self.pattern,
        ]
    }

    /// True if the rule allows this.
    #[must_use]
    pub fn allows(&self, service: Service, verb: Verb, what: &What<'_>) -> bool {
        self.verb.includes(verb)
            && self.service.is_none_or(|own| own == service)
            && self.covers(what)
    }

    fn covers(&self, what: &What<'_>) -> bool {
        match (self.pattern.strip_suffix('*'), what) {
            (_, What::Something) => true,
            (None, What::Name(asked)) => self.pattern.as_bytes() == *asked,
            (None, What::Prefix(_) | What::All) => false,
            (Some(prefix), What::Name(asked) | What::Prefix(asked)) => {
                asked.starts_with(prefix.as_bytes())
            }
            (Some(prefix), What::All) => prefix.is_empty(),
        }
    }
}

impl std::str::FromStr for Rule {
    type Err = BadRule;

    fn from_str(text: &str) -> Result<Self, BadRule> {
        let (service, rest) = first_word(text.trim());
        let (verb, names) = first_word(rest);
        Self::new(service, verb, names)
    }
}

/// The first word, and the rest: names may have spaces.
fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

impl Service {
    /// Its word in rules.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Queue => "queue",
            Self::Cache => "cache",
            Self::Cluster => "cluster",
        }
    }
}

impl Verb {
    /// True if a rule with this verb allows the other one.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self == other
            || match other {
                Self::Describe => true,
                Self::Read => !matches!(self, Self::Describe | Self::Publish),
                Self::Publish | Self::Consume => matches!(self, Self::Use | Self::Admin),
                Self::Redrive | Self::Use | Self::Admin => self == Self::Admin,
            }
    }

    /// The word of the narrowest rule that allows it in every service that has it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Describe | Self::Read => "read",
            Self::Publish => "publish",
            Self::Consume => "consume",
            Self::Redrive => "redrive",
            Self::Use => "use",
            Self::Admin => "admin",
        }
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().join(" "))
    }
}

impl What<'_> {
    /// The narrowest pattern that covers it, cut to the length that a pattern may have; none if any pattern does.
    #[must_use]
    pub fn pattern(&self) -> Option<String> {
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes.get(..MAX_PATTERN_BYTES).unwrap_or(bytes)).into_owned()
        };
        match self {
            Self::Name(name) => Some(text(name)),
            Self::Prefix(prefix) => Some(text(prefix) + "*"),
            Self::All => Some("*".to_owned()),
            Self::Something => None,
        }
    }
}

impl Encode for Rule {
    fn encode_into(&self, out: &mut dyn Sink) {
        for word in self.words() {
            put_text(out, word);
        }
    }
}

impl Decode for Rule {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (first, second) = <(String, String)>::decode_from(input)?;
        let rule = Self::new(&first, &second, input.text()?);
        rule.map_err(|_| DecodeError::Inconsistent {
            what: "a rule cannot be read",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_verb_allows_what_the_manual_says() {
        use Verb::{Admin, Consume, Describe, Publish, Read, Redrive, Use};
        let all = [Describe, Read, Publish, Consume, Redrive, Use, Admin];
        for (word, expected) in [
            ("read", &[Describe, Read][..]),
            ("publish", &[Describe, Publish]),
            ("consume", &[Describe, Read, Consume]),
            ("redrive", &[Describe, Read, Redrive]),
            ("use", &[Describe, Read, Publish, Consume, Use]),
            ("admin", &all),
        ] {
            let rule = Rule::new("queue", word, "*").unwrap();
            let is_allowed = |verb: &Verb| rule.allows(Service::Queue, *verb, &What::All);
            let allowed: Vec<_> = all.into_iter().filter(is_allowed).collect();
            assert_eq!(allowed, expected, "{word}");
        }
        for service in ["*", "cache"] {
            assert_eq!(Rule::new(service, "consume", "*"), Err(BadRule::Verb));
        }
    }

    #[test]
    fn a_pattern_ends_where_it_says() {
        let long = "a".repeat(512);
        let names = ["a", "a/", "a/b", "a\0", &long];
        for (pattern, covered) in [
            ("a", [true, false, false, false, false]),
            ("a/", [false, true, false, false, false]),
            ("a/*", [false, true, true, false, false]),
            ("a\0*", [false, false, false, true, false]),
            ("a*", [true; 5]),
            (&format!("{long}*"), [false, false, false, false, true]),
        ] {
            let rule = Rule::new("lock", "use", pattern).unwrap();
            assert_eq!(
                names.map(|name| rule.covers(&What::Name(name.as_bytes()))),
                covered,
                "{pattern:?}"
            );
            assert!(!rule.covers(&What::All) && !rule.covers(&What::Prefix(b"")));
        }
        assert_eq!(
            Rule::new("lock", "use", &format!("{long}a*")),
            Err(BadRule::LongName)
        );
    }
}
