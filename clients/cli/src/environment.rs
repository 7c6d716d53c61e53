//! The two meanings of `LOCKSTEP_KEY`: the file with this program's private key, and, for the command of
//! `queue consume --exec`, the key of its message.
//!
//! Invariant: a message's key, which its publisher chose, is never opened as a file.

use std::{env, ffi::OsString, path::PathBuf};

const KEY: &str = "LOCKSTEP_KEY";
const CERT_KEY: &str = "LOCKSTEP_CERT_KEY";
const MESSAGE_KEY: &str = "LOCKSTEP_MESSAGE_KEY";

/// The file with the private key, as the environment names it.
pub(crate) fn private_key() -> Option<PathBuf> {
    let given = |name| env::var_os(name).filter(|value| !value.is_empty());
    // A command may have set it to its own private key since.
    let key = given(KEY).filter(|key| Some(key) != given(MESSAGE_KEY).as_ref());
    key.or_else(|| given(CERT_KEY)).map(PathBuf::from)
}

/// The variables that give a command its message's key, and pass the private key on.
pub(crate) fn with_message_key(key: &str) -> [(&'static str, OsString); 3] {
    let key = OsString::from(key.replace('\0', ""));
    [
        (KEY, key.clone()),
        (MESSAGE_KEY, key),
        (CERT_KEY, private_key().unwrap_or_default().into()),
    ]
}
