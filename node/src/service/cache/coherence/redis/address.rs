//! Where a Redis is.
//!
//! Invariant: an address has no password: it is shown to everybody who may see the namespace.

use std::{fmt, net::IpAddr};

/// Redis' port, where the address names none.
const PORT: u16 = 6_379;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// As whom to log in; none: as the default user.
    pub user: Option<String>,
    /// A name, or an IP address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// True if TLS is spoken there.
    pub is_secure: bool,
    /// Which of the server's databases.
    pub database: u32,
}

/// Why a text is no address of a Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    /// It has another form.
    #[error("must be redis://[USER@]HOST[:PORT][/DATABASE], or with TLS rediss://...")]
    Form,
    /// It has a password.
    #[error("must not have a password, because it is shown: give the password by itself")]
    Password,
}

impl Address {
    /// Reads `redis://[USER@]HOST[:PORT][/DATABASE]`, or the same with `rediss`.
    ///
    /// # Errors
    /// If the text is not of this form.
    pub fn parse(text: &str) -> Result<Self, BadAddress> {
        let (is_secure, rest) = match (
            text.strip_prefix("redis://"),
            text.strip_prefix("rediss://"),
        ) {
            (Some(rest), _) => (false, rest),
            (None, Some(rest)) => (true, rest),
            (None, None) => return Err(BadAddress::Form),
        };
        let (user, rest) = match rest.rsplit_once('@') {
            Some((user, _)) if user.contains(':') => return Err(BadAddress::Password),
            Some((user, rest)) => (Some(user).filter(|user| !user.is_empty()), rest),
            None => (None, rest),
        };
        let (place, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = match database {
            "" => 0,
            number => number.parse().map_err(|_| BadAddress::Form)?,
        };
        // The colons of an IPv6 address are within brackets.
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().map_err(|_| BadAddress::Form)?)
            }
            Some(_) | None => (place, PORT),
        };
        let is_odd = |symbol: char| symbol.is_whitespace() || symbol.is_control();
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || text.contains(is_odd) || bare.is_none() && host.contains(':') {
            return Err(BadAddress::Form);
        }
        Ok(Self {
            user: user.map(str::to_owned),
            host: bare.unwrap_or(host).to_owned(),
            port,
            is_secure,
            database,
        })
    }

    /// True if secrets that were given for another address may be sent to this one: it is the same server and user,
    /// and no less secure.
    #[must_use]
    pub fn inherits_from(&self, before: &Self) -> bool {
        let user = |of: &Self| of.user.clone().filter(|user| user != "default");
        let is_same_host = match (self.host.parse::<IpAddr>(), before.host.parse::<IpAddr>()) {
            (Ok(own), Ok(other)) => own == other,
            _ => self.host.eq_ignore_ascii_case(&before.host),
        };
        is_same_host
            && (self.port, user(self)) == (before.port, user(before))
            && (self.is_secure || !before.is_secure)
    }
}

/// Without the user.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_read_as_other_clients_read_it() {
        let address = |user: Option<&str>, host: &str, port, database| {
            Ok(Address {
                user: user.map(str::to_owned),
                host: host.to_owned(),
                port,
                is_secure: false,
                database,
            })
        };
        for (text, read) in [
            ("redis://cache", address(None, "cache", 6_379, 0)),
            (
                "redis://me@cache:7000/3",
                address(Some("me"), "cache", 7_000, 3),
            ),
            ("redis://[::1]/1", address(None, "::1", 6_379, 1)),
            ("redis://[::1]:7000", address(None, "::1", 7_000, 0)),
            ("redis://:secret@cache", Err(BadAddress::Password)),
            ("redis://me:secret@cache", Err(BadAddress::Password)),
            ("cache:6379", Err(BadAddress::Form)),
            ("redis://", Err(BadAddress::Form)),
            ("redis://cache:port", Err(BadAddress::Form)),
            ("redis://cache/one", Err(BadAddress::Form)),
            ("redis://a b", Err(BadAddress::Form)),
        ] {
            assert_eq!(Address::parse(text), read, "{text}");
        }
        assert!(Address::parse("rediss://cache").is_ok_and(|to| to.is_secure));
    }

    #[test]
    fn secrets_stay_with_their_server_and_user() {
        for (before, after, inherits) in [
            ("redis://cache", "redis://default@CACHE:6379/1", true),
            ("redis://[::1]", "rediss://[0::1]/", true),
            ("rediss://cache", "redis://cache", false),
            ("redis://cache", "redis://cache:7000", false),
            ("redis://cache", "redis://me@cache", false),
            ("redis://cache", "redis://other", false),
        ] {
            let [old, new] = [before, after].map(|url| Address::parse(url).unwrap());
            assert_eq!(new.inherits_from(&old), inherits, "{before} to {after}");
        }
    }
}
