//! What users have of a release keeps working: their data, and their programs. See e2e/testdata/releases/README.md.

#[cfg(test)]
mod backups;
mod cluster_version;
#[cfg(test)]
mod failover;
#[cfg(test)]
mod from_version_3;
#[cfg(test)]
mod migration;
#[cfg(test)]
mod old_clients;
#[cfg(test)]
mod ports;
#[cfg(test)]
mod rights;
#[cfg(test)]
mod stored;
#[cfg(test)]
mod testdata;
#[cfg(test)]
mod workload;
