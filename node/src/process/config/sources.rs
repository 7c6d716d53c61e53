//! Merges the sources of the configuration: defaults < file < environment < flags.
//!
//! Invariant: every unknown key and every value of the wrong type is reported, not only the first.

use std::{collections::BTreeSet, path::Path};

use figment::{
    Error, Figment, Metadata, Profile, Provider,
    providers::{Format as _, Serialized, Toml},
    value::{Dict, Map},
};

use super::{Environment, Flags, Raw};
use crate::process::text_file;

/// The settings, and what is wrong with those that were left at their defaults.
///
/// # Errors
/// If the file cannot be read or parsed.
pub(super) fn read(flags: &Flags) -> Result<(Raw, Vec<String>), Vec<String>> {
    let path = flags.config.as_deref();
    // An empty variable counts as not set.
    let path = path.filter(|path| !path.as_os_str().is_empty());
    let file = path.map(File::read).transpose().map_err(|why| vec![why])?;
    let environment = Environment::of_process();
    let (mut wrong, mut mistakes) = (BTreeSet::new(), Vec::new());
    // Deserializing stops at the first mistake, so it is repeated without the keys found wrong.
    loop {
        let mut figment = Figment::from(Serialized::defaults(Raw::default()));
        if let Some(file) = &file {
            figment = figment.merge(Without(file, &wrong));
        }
        let figment = figment.merge(Without(&environment, &wrong));
        let error = match figment.merge(Serialized::defaults(flags)).extract() {
            Ok(raw) => return Ok((raw, mistakes)),
            Err(error) => error,
        };
        mistakes.push(error.to_string());
        let key = error.path.first();
        if !key.is_some_and(|key| wrong.insert(key.clone())) {
            return Err(mistakes);
        }
    }
}

/// The TOML file.
struct File<'a> {
    path: &'a Path,
    text: String,
}

impl<'a> File<'a> {
    fn read(path: &'a Path) -> Result<Self, String> {
        let text = text_file::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path, text })
    }
}

impl Provider for File<'_> {
    fn metadata(&self) -> Metadata {
        Metadata::from("TOML file", self.path)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        Toml::string(&self.text).data()
    }
}

/// A source without some keys.
struct Without<'a, P>(&'a P, &'a BTreeSet<String>);

impl<P: Provider> Provider for Without<'_, P> {
    fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        let mut data = self.0.data()?;
        for settings in data.values_mut() {
            settings.retain(|key, _| !self.1.contains(key));
        }
        Ok(data)
    }
}
