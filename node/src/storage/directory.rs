//! The data directory itself: how it is created, who may read it, which releases may open it, and whether it is a copy.

pub(super) mod epoch_file;
pub(super) mod format;
pub(super) mod layout;
pub(super) mod private;
pub(super) mod version_file;
