//! Links between the documents lead to a file that exists, and to a heading that it has; and so do the names
//! of code files in them.

use std::{fs, path::Path};

use super::{conclude, documents, read, root, sources};

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    heading
        .trim()
        .chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'))
        .map(|c| {
            if c == ' ' {
                '-'
            } else {
                c.to_ascii_lowercase()
            }
        })
        .collect()
}

fn has_heading(document: &str, wanted: &str) -> bool {
    document
        .lines()
        .filter(|line| line.starts_with('#'))
        .any(|line| anchor(line.trim_start_matches('#')) == wanted)
}

/// What is wrong with a link of `document`, if anything is.
fn complaint(document: &str, link: &str) -> Option<String> {
    if link.contains("://") {
        return None;
    }
    let (path, heading) = link.split_once('#').unwrap_or((link, ""));
    let folder = Path::new(document).parent().unwrap_or(Path::new(""));
    let target = match path {
        "" => root().join(document),
        path => root().join(folder).join(path),
    };
    if !target.exists() {
        return Some(format!("{document}: {path} does not exist"));
    }
    if heading.is_empty() {
        return None;
    }
    let text = fs::read_to_string(&target).unwrap_or_default();
    (!has_heading(&text, heading)).then(|| format!("{document}: {link}: no such heading"))
}

#[test]
fn links_between_documents_lead_somewhere() {
    let mut complaints = Vec::new();
    for document in documents(&root()).expect("the documents") {
        let text = read(&document);
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| rest.split_once(')'));
        complaints.extend(links.filter_map(|(link, _)| complaint(&document, link)));
    }
    conclude(&complaints);
}

/// Names that stand for any file, where the rules of names are explained.
const EXAMPLES: [&str; 2] = ["foo.rs", "mod.rs"];

#[test]
fn code_files_that_documents_name_exist() {
    let sources = sources();
    let exists = |name: &str| {
        let ending = format!("/{name}");
        sources
            .iter()
            .any(|source| source.path == name || source.path.ends_with(&ending))
    };
    let mut complaints = Vec::new();
    for document in documents(&root()).expect("the documents") {
        let text = read(&document);
        for name in text.split('`').filter(|name| name.ends_with(".rs")) {
            let is_name = !name.contains(char::is_whitespace) && !EXAMPLES.contains(&name);
            if is_name && !exists(name) {
                complaints.push(format!("{document}: {name} does not exist"));
            }
        }
    }
    conclude(&complaints);
}
