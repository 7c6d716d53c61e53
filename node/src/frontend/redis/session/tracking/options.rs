//! The options of `CLIENT TRACKING`, with Redis's refusals.
//!
//! Invariant: no prefix of a connection begins with another, so it hears of a key once.

use bytes::Bytes;

use crate::service::{
    broker::{TenantId, Tracker},
    redis::{
        commands::word,
        number,
        reply::{Error, Reply, quote},
    },
};

/// Most prefixes of a connection. Each is compared with all others.
const MAX_PREFIXES: usize = 256;
/// Longest prefix.
const MAX_PREFIX_BYTES: usize = 1_024;

/// Which keys a connection hears of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// All that it reads.
    Reads,
    /// Those that it reads after `CLIENT CACHING YES`.
    OptIn,
    /// All that it reads but those after `CLIENT CACHING NO`.
    OptOut,
    /// All that have one of its prefixes.
    Broadcast,
}

pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) tracker: Tracker,
}

impl Options {
    pub(super) fn parse(tenant: TenantId, mut args: &[Bytes]) -> Result<Self, Error> {
        let (mut broadcasts, mut opts_in, mut opts_out) = (false, false, false);
        let mut tracker = Tracker {
            tenant,
            ..Tracker::default()
        };
        while let Some(option) = args.split_off_first() {
            match word(option).as_str() {
                "bcast" => broadcasts = true,
                "optin" => opts_in = true,
                "optout" => opts_out = true,
                "noloop" => tracker.skips_own = true,
                "prefix" => {
                    let prefix = args.split_off_first().ok_or(Error::SYNTAX)?;
                    tracker.prefixes.push(Bytes::copy_from_slice(prefix));
                }
                "redirect" => {
                    let id = number::argument(args.split_off_first().ok_or(Error::SYNTAX)?)?;
                    let id = u64::try_from(id).ok().filter(|id| *id > 0);
                    let id = id.ok_or_else(|| {
                        Error::new("The client ID you want redirect to does not exist")
                    })?;
                    if tracker.redirect.replace(id).is_some() {
                        return Err(Error::new(
                            "A client can only redirect to a single other client",
                        ));
                    }
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        let mode = match (broadcasts, opts_in, opts_out) {
            (false, ..) if !tracker.prefixes.is_empty() => {
                Err("PREFIX option requires BCAST mode to be enabled")
            }
            (true, false, false) => Ok(Mode::Broadcast),
            (true, ..) => Err("OPTIN and OPTOUT are not compatible with BCAST"),
            (false, true, true) => Err("You can't specify both OPTIN mode and OPTOUT mode"),
            (false, true, false) => Ok(Mode::OptIn),
            (false, false, true) => Ok(Mode::OptOut),
            (false, false, false) => Ok(Mode::Reads),
        };
        let mode = mode.map_err(Error::new)?;
        Ok(Self { mode, tracker })
    }

    /// The options that hold once these follow the `present` ones: prefixes add up.
    pub(super) fn after(mut self, present: Option<&Self>) -> Result<Self, Error> {
        let switch = |what: &str| {
            Error::new(format_args!(
                "You can't switch {what} before disabling tracking for this client, and then re-enabling it with a different mode."
            ))
        };
        match (present.map(|it| it.mode), self.mode) {
            (Some(old), new) if (old == Mode::Broadcast) != (new == Mode::Broadcast) => {
                return Err(switch("BCAST mode on/off"));
            }
            (Some(Mode::OptIn), Mode::OptOut) | (Some(Mode::OptOut), Mode::OptIn) => {
                return Err(switch("OPTIN/OPTOUT mode"));
            }
            _ => {}
        }
        let old = present.map_or(&[][..], |it| &it.tracker.prefixes[..]);
        let prefixes = &mut self.tracker.prefixes;
        check_prefixes(prefixes, old)?;
        prefixes.extend_from_slice(old);
        if self.mode == Mode::Broadcast && prefixes.len() == old.len() {
            *prefixes = vec![Bytes::new()];
        }
        Ok(self)
    }
}

fn check_prefixes(mut new: &[Bytes], old: &[Bytes]) -> Result<(), Error> {
    if new.len() + old.len() > MAX_PREFIXES || new.iter().any(|it| it.len() > MAX_PREFIX_BYTES) {
        return Err(Error::new(format_args!(
            "a connection may track {MAX_PREFIXES} prefixes of {MAX_PREFIX_BYTES} bytes: use fewer or shorter ones"
        )));
    }
    while let Some(prefix) = new.split_off_first() {
        let overlaps = |other: &&Bytes| prefix.starts_with(other) || other.starts_with(prefix);
        for (others, which) in [(old, "an existing"), (new, "another provided")] {
            if let Some(other) = others.iter().find(overlaps) {
                let (prefix, other) = (quote(prefix), quote(other));
                return Err(Error::new(format_args!(
                    "Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
                )));
            }
        }
    }
    Ok(())
}

/// Checks the argument of `CLIENT CACHING`.
pub(super) fn check_caching(options: Option<&Options>, answer: &str) -> Result<(), Error> {
    let words = match (options.map(|it| it.mode), answer) {
        (Some(Mode::OptIn), "yes") | (Some(Mode::OptOut), "no") => return Ok(()),
        (None, _) => {
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
        }
        (_, "yes") => "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        (_, "no") => "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        _ => return Err(Error::SYNTAX),
    };
    Err(Error::new(words))
}

/// `CLIENT GETREDIR`.
pub(super) fn redirect(options: Option<&Options>) -> Reply {
    options.map_or(Reply::Integer(-1), |it| {
        Reply::count(it.tracker.redirect.unwrap_or(0))
    })
}

/// `CLIENT TRACKINGINFO`.
pub(super) fn describe(options: Option<&Options>, is_marked: bool, is_broken: bool) -> Reply {
    let (mode, tracker) = (options.map(|it| it.mode), options.map(|it| &it.tracker));
    let flags = [
        ("off", mode.is_none()),
        ("on", mode.is_some()),
        ("bcast", mode == Some(Mode::Broadcast)),
        ("optin", mode == Some(Mode::OptIn)),
        ("caching-yes", mode == Some(Mode::OptIn) && is_marked),
        ("optout", mode == Some(Mode::OptOut)),
        ("caching-no", mode == Some(Mode::OptOut) && is_marked),
        ("noloop", tracker.is_some_and(|it| it.skips_own)),
        ("broken_redirect", is_broken),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
    let flags = flags.map(|(name, _)| Reply::bulk(name)).collect();
    let prefixes = tracker.into_iter().flat_map(|it| &it.prefixes);
    let prefixes = prefixes.cloned().map(Reply::Bulk).collect();
    Reply::Map(vec![
        (Reply::bulk("flags"), Reply::Set(flags)),
        (Reply::bulk("redirect"), redirect(options)),
        (Reply::bulk("prefixes"), Reply::Array(prefixes)),
    ])
}
