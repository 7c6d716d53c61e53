//! The values that all services speak of: ids, names, times and versions.

pub mod body;
pub mod calendar;
pub mod clock;
pub mod cluster_version;
pub mod id;
pub mod name;
pub(crate) mod number;
pub mod page;
pub(crate) mod properties;
pub mod request;
pub mod ring;
pub mod rule;
pub mod subject;
pub mod tenant;
pub mod text;
pub mod value;
