//! The data directory itself: how it is created, who may read it, and which releases may open it.

pub(super) mod format;
pub(super) mod layout;
pub(super) mod private;
pub(super) mod version_file;
