//! The project's documents, and the examples in them, for the tests that keep them right.
//!
//! Invariant: every fenced block is found, and its tag says how it is kept right. The tag is the last
//! word after the opening fence, as in <code>```sh run</code>.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Folders whose documents count, from the root of the repository.
const FOLDERS: [&str; 7] = [
    "",
    "docs",
    "docs/start",
    "docs/use",
    "docs/operate",
    "docs/reference",
    "docs/internals",
];

/// How an example is kept right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tag {
    /// It is carried out, on a cluster of three nodes.
    Run,
    /// It is parsed by whatever reads its language.
    Check,
    /// It is only shown.
    Text,
}

/// An example: a fenced block of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Example {
    /// Its document, from the root of the repository.
    pub document: String,
    /// The line of its opening fence, counted from 1.
    pub line: usize,
    /// The first word after the fence.
    pub language: String,
    /// None if the last word after the fence is no tag.
    pub tag: Option<Tag>,
    /// What is between the fences, without the indentation of a list.
    pub text: String,
}

/// The documents, by their path from `root`, in order.
///
/// # Errors
/// If a folder cannot be read.
pub fn documents(root: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in FOLDERS {
        for entry in fs::read_dir(root.join(folder))? {
            let name = PathBuf::from(folder).join(entry?.file_name());
            if name.extension().is_some_and(|kind| kind == "md") {
                found.push(name.to_string_lossy().into_owned());
            }
        }
    }
    found.sort();
    Ok(found)
}

/// The examples in all documents under `root`.
///
/// # Errors
/// If a document cannot be read.
pub fn examples(root: &Path) -> io::Result<Vec<Example>> {
    let mut found = Vec::new();
    for document in documents(root)? {
        let text = fs::read_to_string(root.join(&document))?;
        found.extend(examples_of(&document, &text));
    }
    Ok(found)
}

fn examples_of(document: &str, text: &str) -> Vec<Example> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let Some(info) = line.trim_start().strip_prefix("```") else {
            continue;
        };
        let indent = line.len() - line.trim_start().len();
        let inside = lines.by_ref().map(|(_, line)| line);
        let inside = inside.take_while(|line| !line.trim_start().starts_with("```"));
        found.push(Example {
            document: document.to_owned(),
            line: at + 1,
            language: info.split(' ').next().unwrap_or_default().to_owned(),
            tag: match info.split(' ').next_back() {
                Some("run") => Some(Tag::Run),
                Some("check") => Some(Tag::Check),
                Some("text") => Some(Tag::Text),
                _ => None,
            },
            text: inside
                .map(|line| format!("{}\n", line.get(indent..).unwrap_or_default()))
                .collect(),
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_are_found_in_lists_too() {
        let text = "a\n```sh run\none\n\n  two\n```\n1. b\n\n   ```toml\n   c = 1\n   ```\n";
        let found = examples_of("a.md", text);
        let expected = [
            (2, "sh", Some(Tag::Run), "one\n\n  two\n"),
            (9, "toml", None, "c = 1\n"),
        ];
        let found: Vec<_> = found
            .iter()
            .map(|found| {
                (
                    found.line,
                    found.language.as_str(),
                    found.tag,
                    found.text.as_str(),
                )
            })
            .collect();
        assert_eq!(found, expected);
    }
}
