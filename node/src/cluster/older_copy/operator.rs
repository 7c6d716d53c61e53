//! Reads the operator's testimony: which volume the pod has, and the highest epoch that was seen on it.
//!
//! The operator writes it once for each pod, as an annotation that Kubernetes copies into a file:
//!
//! ```text
//! POD_UID CLAIM_UID [CLUSTER_ID NODE_ID EPOCH]
//! ```
//!
//! Invariant: testimony about another pod counts as none. A pod that was restored from a backup has an old one's annotations.

use std::path::PathBuf;

use crate::{
    net::directory::Directory,
    process::{config::Config, text_file},
};

/// The file, and what was last read from it.
pub(super) struct OperatorFile {
    path: PathBuf,
    pod: String,
    last: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Testimony {
    pub(super) volume: String,
    /// 0 if the operator has seen none of this node.
    pub(super) seen_epoch: u64,
}

impl OperatorFile {
    /// None without an operator.
    pub(super) fn of(config: &Config) -> Option<Self> {
        Some(Self {
            path: config.volume_file.clone()?,
            pod: config.pod_uid.clone(),
            last: String::new(),
        })
    }

    /// The testimony, if there is a new one.
    pub(super) async fn news(&mut self, directory: &Directory) -> Option<Testimony> {
        let text = text_file::spawn(text_file::read, &self.path).await.ok()?;
        if text == self.last {
            return None;
        }
        self.last = text;
        let (cluster, node) = (directory.cluster.to_string(), directory.me.to_string());
        parse(&self.last, &self.pod, [&cluster, &node])
    }
}

fn parse(text: &str, this_pod: &str, member: [&str; 2]) -> Option<Testimony> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let [pod, volume, seen @ ..] = words.as_slice() else {
        return None;
    };
    let seen_epoch = match seen {
        [cluster, node, epoch] if [*cluster, *node] == member => epoch.parse().ok()?,
        _ => 0,
    };
    (*pod == this_pod).then(|| Testimony {
        volume: (*volume).to_owned(),
        seen_epoch,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_pod_s_testimony_counts_and_only_this_member_s_epoch() {
        let read = |text| parse(text, "pod", ["c1", "2"]).map(|it| (it.volume, it.seen_epoch));
        let claim = |epoch| Some(("claim".to_owned(), epoch));
        assert_eq!(read("pod claim c1 2 17\n"), claim(17));
        for other in ["pod claim", "pod claim c2 2 17", "pod claim c1 3 17"] {
            assert_eq!(read(other), claim(0), "{other}");
        }
        for none in ["", "pod", "old claim c1 2 17"] {
            assert_eq!(read(none), None, "{none}");
        }
    }
}
