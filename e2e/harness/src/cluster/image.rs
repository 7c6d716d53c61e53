//! An image of a node's data directory, as a snapshot of its volume would be, to be put back later.
//!
//! Invariant: an image is of one moment, because the node is paused while it is taken.

use std::path::PathBuf;

use super::{Cluster, options::node_name, volume::run};

impl Cluster {
    /// Takes an image of a running node's directory, in place of an earlier one.
    ///
    /// # Errors
    /// If the node does not run, or its files cannot be copied.
    pub fn take_image(&self, at: usize) -> anyhow::Result<()> {
        let (data, image) = (self.data_dir(at)?, self.image(at));
        if image.exists() {
            std::fs::remove_dir_all(&image)?;
        }
        self.pause(at)?;
        let copied = run("cp", &["-aT"], &[&data, &image]);
        self.resume(at)?;
        copied
    }

    /// Replaces the directory of a node that does not run with its image.
    ///
    /// # Errors
    /// If the node runs, or no image was taken.
    pub fn restore_image(&mut self, at: usize) -> anyhow::Result<()> {
        self.wipe(at)?;
        run("cp", &["-aT"], &[&self.image(at), &self.data_dir(at)?])
    }

    fn image(&self, at: usize) -> PathBuf {
        self.dir.join(format!("{}.image", node_name(at)))
    }
}
