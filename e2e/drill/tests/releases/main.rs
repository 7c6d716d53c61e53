//! What a release has stored opens whole, and can be used on. See e2e/testdata/releases/README.md.

mod cluster_version;
#[cfg(test)]
mod from_version_3;
#[cfg(test)]
mod migration;
#[cfg(test)]
mod ports;
#[cfg(test)]
mod rights;
#[cfg(test)]
mod stored;
#[cfg(test)]
mod testdata;
#[cfg(test)]
mod upgrade;
#[cfg(test)]
mod workload;
