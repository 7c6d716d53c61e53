//! Users, roles and rules between the wire and the model.
//!
//! Invariant: what is out of bounds is refused by the name of its field, and never repeated: it may be a token.

use lockstep_model::{
    Timestamp,
    accounts::{TokenHash, User},
    meta::MAX_MANAGER_BYTES,
    name::Name,
    rule::Rule,
};
use lockstep_proto::auth::v1 as pb;

use crate::error::fault::Fault;

/// Longest name in bytes, as in certificates.
const MAX_NAME_BYTES: usize = 253;
/// Most roles of a user, and most rules of a user or role: each call may have to go through all of them.
const MAX_ROLES: usize = 64;
const MAX_RULES: usize = 256;

pub(super) fn name(field: &str, text: &str) -> Result<Name, Fault> {
    let is_word =
        text.len() <= MAX_NAME_BYTES && text != "*" && !text.contains(char::is_whitespace);
    Name::new(text).ok().filter(|_| is_word).ok_or_else(|| {
        Fault::invalid(
            field,
            format!("must be one word of 1 to {MAX_NAME_BYTES} bytes, and not *"),
        )
    })
}

pub(super) fn tenant(text: &str) -> Result<Name, Fault> {
    let tenant = name("tenant", text)?;
    if text.contains(['.', '*']) {
        let remedy = "must have no dot and no *: for the names `shop.*`, write `shop`";
        return Err(Fault::invalid("tenant", remedy));
    }
    Ok(tenant)
}

pub(super) fn manager(text: String) -> Result<String, Fault> {
    at_most("manager", text.len(), MAX_MANAGER_BYTES, "bytes")?;
    Ok(text)
}

pub(super) fn roles(roles: &[String]) -> Result<Vec<Name>, Fault> {
    at_most("roles", roles.len(), MAX_ROLES, "entries")?;
    roles.iter().map(|role| name("roles", role)).collect()
}

pub(super) fn rules(rules: &[pb::Rule]) -> Result<Vec<Rule>, Fault> {
    at_most("rules", rules.len(), MAX_RULES, "entries")?;
    let rules = rules.iter().enumerate().map(|(at, rule)| {
        Rule::new(&rule.service, &rule.verb, &rule.names)
            .map_err(|bad| Fault::invalid(format!("rules[{at}]"), bad.to_string()))
    });
    rules.collect()
}

pub(super) fn hash(bytes: &[u8]) -> Result<TokenHash, Fault> {
    bytes
        .try_into()
        .map(TokenHash)
        .map_err(|_| Fault::invalid("sha256", "must have 32 bytes"))
}

pub(super) fn token_id(text: &str) -> Result<String, Fault> {
    if text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(Fault::invalid(
        "id",
        "must be 16 hexadecimal digits, as GetUser lists them",
    ))
}

fn at_most(field: &str, count: usize, most: usize, unit: &str) -> Result<(), Fault> {
    if count > most {
        return Err(Fault::invalid(
            field,
            format!("must have at most {most} {unit}"),
        ));
    }
    Ok(())
}

pub(super) fn wire_rules(rules: &[Rule]) -> Vec<pb::Rule> {
    let words = rules.iter().map(|rule| rule.words().map(str::to_owned));
    words
        .map(|[service, verb, names]| pb::Rule {
            service,
            verb,
            names,
        })
        .collect()
}

pub(super) fn wire_token((hash, expires): (&TokenHash, &Option<Timestamp>)) -> pb::Token {
    pb::Token {
        id: hash.id(),
        expires_at_ms: expires.map_or(0, |at| at.0),
    }
}

pub(super) fn wire_user((name, user): (&Name, &User)) -> pb::User {
    pb::User {
        name: name.to_string(),
        roles: user.roles.iter().map(Name::to_string).collect(),
        rules: wire_rules(&user.rules),
        tokens: user.tokens.iter().map(wire_token).collect(),
        manager: user.manager.clone(),
    }
}
