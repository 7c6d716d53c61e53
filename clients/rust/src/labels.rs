//! What a session says of who opened it, for people who look at who holds what.
//!
//! Invariant: a label that the caller has chosen is never replaced, and none is added beyond what the
//! cluster takes.

use std::{collections::BTreeMap, env, fs, process};

/// Labels up to which some are added: the cluster takes 16, one of them the owner's name, which the node adds.
const MAX_LABELS: usize = 15;
/// Longest value of a label, in bytes.
const MAX_VALUE_BYTES: usize = 256;

/// The caller's labels, and `host` and `process` where it has none of that name.
pub(crate) fn with_origin(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for (key, value) in [("host", host()), ("process", Some(process()))] {
        if let Some(mut value) = value
            && labels.len() < MAX_LABELS
        {
            while value.len() > MAX_VALUE_BYTES {
                value.pop();
            }
            labels.entry(key.to_owned()).or_insert(value);
        }
    }
    labels
}

/// The name of this machine or container, where the system says it without being asked by a call.
fn host() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let name = name.or_else(|| env::var("HOSTNAME").ok())?;
    let name = name.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Program and process id, as in `worker/4711`.
fn process() -> String {
    let program = env::current_exe().ok();
    let program = program.as_deref().and_then(|path| path.file_name());
    let program = program.map_or_else(|| "?".into(), |name| name.to_string_lossy());
    format!("{program}/{}", process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_caller_says_stays() {
        let own = |count: usize| -> BTreeMap<String, String> {
            let keys = (0..count).map(|nth| (format!("k{nth}"), "v".to_owned()));
            keys.collect()
        };
        let labels = with_origin(own(1));
        assert!(labels["process"].ends_with(&format!("/{}", process::id())));
        let mut named = own(0);
        named.insert("process".to_owned(), "mine".to_owned());
        assert_eq!(with_origin(named)["process"], "mine");
        assert_eq!(with_origin(own(16)), own(16));
        assert_eq!(with_origin(own(14)).len(), 15);
    }
}
