//! Merges the sources of the configuration: defaults < file < environment < flags.
//!
//! Invariant: every unknown key and every value of the wrong type is reported, up to [`MAX_MISTAKES`].

use std::{collections::BTreeSet, path::Path};

use figment::{
    Error, Figment, Metadata, Profile, Provider,
    providers::{Format as _, Serialized, Toml},
    value::{Dict, Map},
};
use lockstep_model::text;

use super::{Environment, Flags, Raw};
use crate::process::text_file;

/// The largest file, in MiB: twenty times one that names 512 nodes. Parsing takes a multiple of it.
const MAX_FILE_MIB: u32 = 1;
/// Mistakes after which the search for more ends. A file that has so many is probably another program's.
const MAX_MISTAKES: usize = 20;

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
        mistakes.push(describe(&error));
        let key = error.path.first();
        if mistakes.len() == MAX_MISTAKES || !key.is_some_and(|key| wrong.insert(key.clone())) {
            return Err(mistakes);
        }
    }
}

/// A mistake in one line. Its place comes first, because a long line is cut.
fn describe(error: &Error) -> String {
    let Some(origin) = error.origins().first() else {
        return error.to_string();
    };
    let key = origin.metadata.interpolate(&Profile::Default, &error.path);
    format!("{}: {key}: {}", origin.metadata.name, error.kind)
}

/// The TOML file.
struct File<'a> {
    path: &'a Path,
    settings: Map<Profile, Dict>,
}

impl<'a> File<'a> {
    fn read(path: &'a Path) -> Result<Self, String> {
        let named = |why: String| format!("{}: {why}", path.display());
        let bytes = text_file::read_bytes(path, MAX_FILE_MIB);
        let bytes = bytes.map_err(|error| named(error.to_string()))?;
        let text = text::decode(&bytes).map_err(|error| named(error.to_string()))?;
        let settings = Toml::string(&text).data();
        let settings = settings.map_err(|error| named(without_source(&error.to_string())))?;
        Ok(Self { path, settings })
    }
}

/// The parser's words in one line, without the line that it quotes: that may be long, or a secret in the wrong file.
fn without_source(error: &str) -> String {
    let is_quote = |line: &str| {
        let rest = line.trim_start_matches(|c: char| c == ' ' || c.is_ascii_digit());
        rest.starts_with('|')
    };
    let words: Vec<_> = error.lines().filter(|line| !is_quote(line)).collect();
    words.join(": ")
}

impl Provider for File<'_> {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.path.display().to_string()).interpolater(|_, keys| keys.join("."))
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        Ok(self.settings.clone())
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
