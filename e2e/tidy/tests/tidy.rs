//! Rules of this repository that neither the compiler nor clippy checks.
//!
//! Each test reports all that breaks its rule, each with its place and what would be right. Code is read as
//! `proc_macro2`'s token trees: unlike a syntax tree, they include what is inside macros and attributes.

#![expect(
    clippy::expect_used,
    reason = "a repository that cannot be read fails the test"
)]

#[path = "tidy/arrows.rs"]
mod arrows;
#[path = "tidy/examples.rs"]
mod examples;
#[path = "tidy/install.rs"]
mod install;
#[path = "tidy/links.rs"]
mod links;
#[path = "tidy/outside.rs"]
mod outside;
#[path = "tidy/versions.rs"]
mod versions;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use lockstep_tidy::documents;
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// Most lines of a file's production code.
const MAX_FILE_LINES: usize = 600;
/// Most lines of a function, from `fn` to its closing brace. Clippy's `too_many_lines` would leave out the signature,
/// comments and empty lines, and cannot exempt tests.
const MAX_FUNCTION_LINES: usize = 70;
/// Names that say nothing about what belongs there, and so attract everything.
const EMPTY_NAMES: [&str; 8] = [
    "common", "helper", "helpers", "manager", "managers", "misc", "util", "utils",
];
/// Members whose manifests need not take over the workspace's lints.
const WITHOUT_LINTS: [(&str, &str); 5] = [
    ("clients/typescript/native", "napi generates unsafe code"),
    ("e2e/sim", "it replaces libc's functions, which is unsafe"),
    ("libs/allocator", "an allocator is unsafe"),
    ("libs/proto", "it holds generated code only"),
    ("libs/proto/generate", "it is one test"),
];
/// All that the model may depend on: nothing that reads a clock, draws a random number or does I/O.
const MODEL_DEPENDENCIES: [&str; 6] = [
    "crc32fast",
    "encoding_rs",
    "hex",
    "smol_str",
    "thiserror",
    "xxhash-rust",
];

/// A file of Rust code.
struct Source {
    /// From the root of the repository, with `/`.
    path: String,
    text: String,
}

impl Source {
    fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("/tests.rs")
    }

    /// What comes before the module of tests, if one is at the end.
    fn production(&self) -> &str {
        let mut from = 0;
        for line in self.text.split_inclusive('\n') {
            let (before, rest) = self.text.split_at(from);
            if line.trim_end() == "#[cfg(test)]" && opens_module(rest) {
                return before;
            }
            from += line.len();
        }
        &self.text
    }
}

/// True if the attributes at the head of `text` belong to a module that is written out.
fn opens_module(text: &str) -> bool {
    let item = text.lines().find(|line| !line.starts_with("#["));
    item.is_some_and(|item| item.contains("mod ") && item.trim_end().ends_with('{'))
}

fn root() -> PathBuf {
    // Asked at run time: several clones share a target directory, and with it this test's binary.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this");
    let tidy = Path::new(&here);
    tidy.ancestors()
        .nth(2)
        .expect("tidy is in the repository")
        .to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect(path)
}

/// The members of the workspace, by folder.
fn members() -> Vec<String> {
    let manifest = read("Cargo.toml");
    let (_, list) = manifest
        .split_once("members = [")
        .expect("the workspace has members");
    let (list, _) = list.split_once(']').expect("the list of members ends");
    list.split(',')
        .map(|member| member.trim().trim_matches('"').to_owned())
        .filter(|member| !member.is_empty())
        .collect()
}

/// All code that is written by hand.
fn sources() -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = members().iter().map(|folder| root.join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a member's folder") {
            let path = entry.expect("an entry of a folder").path();
            if path.is_dir() {
                if !["src/gen", "target", "node_modules"]
                    .iter()
                    .any(|skipped| path.ends_with(skipped))
                {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("code is UTF-8");
                let path = path.strip_prefix(&root).expect("it is in the repository");
                let path = path.to_str().expect("paths are UTF-8").replace('\\', "/");
                found.push(Source { path, text });
            }
        }
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    // One member lies inside another.
    found.dedup_by(|one, other| one.path == other.path);
    found
}

fn tokens(code: &str) -> TokenStream {
    code.parse().expect("code is made of Rust's tokens")
}

/// Visits every token at any depth, as the head of the tokens that remain within its brackets.
fn walk(stream: TokenStream, visit: &mut impl FnMut(&[TokenTree])) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        visit(tokens.split_at(at).1);
        if let TokenTree::Group(group) = token {
            walk(group.stream(), visit);
        }
    }
}

/// A function with a body.
struct Function {
    name: String,
    line: usize,
    lines: usize,
}

fn functions(code: &str) -> Vec<Function> {
    let mut found = Vec::new();
    walk(tokens(code), &mut |tokens| {
        // A type has no name: `fn(u8) -> u8`.
        if let [TokenTree::Ident(keyword), TokenTree::Ident(name), rest @ ..] = tokens
            && keyword == "fn"
            && let Some(TokenTree::Group(body)) = rest.iter().find(|token| ends_signature(token))
        {
            let line = keyword.span().start().line;
            found.push(Function {
                name: name.to_string(),
                line,
                lines: body.span().end().line + 1 - line,
            });
        }
    });
    found
}

fn ends_signature(token: &TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Punct(sign) => sign.as_char() == ';',
        TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    }
}

/// Fails with all complaints at once.
#[track_caller]
fn conclude(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn every_module_begins_with_what_it_is_for() {
    let complaints: Vec<String> = sources()
        .iter()
        .filter(|source| !source.is_test() && !source.text.starts_with("//! "))
        .map(|source| {
            format!(
                "{}:1: begin with `//!`: what the module is for, and its invariant",
                source.path
            )
        })
        .collect();
    conclude(&complaints);
}

#[test]
fn files_are_short() {
    let complaints: Vec<String> = sources()
        .iter()
        .filter(|source| !source.is_test())
        .map(|source| (source, source.production().lines().count()))
        .filter(|(_, lines)| *lines > MAX_FILE_LINES)
        .map(|(source, lines)| {
            format!(
                "{}: {lines} lines of production code, at most {MAX_FILE_LINES}: split it by concept",
                source.path
            )
        })
        .collect();
    conclude(&complaints);
}

#[test]
fn functions_are_short() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        for function in functions(source.production()) {
            let Function { name, line, lines } = function;
            if lines > MAX_FUNCTION_LINES {
                complaints.push(format!(
                    "{}:{line}: `{name}` has {lines} lines, at most {MAX_FUNCTION_LINES}",
                    source.path
                ));
            }
        }
    }
    conclude(&complaints);
}

#[test]
fn names_say_what_is_inside() {
    let mut complaints = Vec::new();
    for source in sources() {
        let path = &source.path;
        if path.ends_with("/mod.rs") {
            complaints.push(format!("{path}: write `folder.rs` beside `folder/`"));
        }
        let parts = path.split('/').map(|part| part.trim_end_matches(".rs"));
        for part in parts.filter(|part| EMPTY_NAMES.contains(part)) {
            complaints.push(format!("{path}: `{part}` says nothing: name the concept"));
        }
        walk(tokens(&source.text), &mut |tokens| {
            if let [TokenTree::Ident(keyword), TokenTree::Ident(name), ..] = tokens
                && keyword == "mod"
                && EMPTY_NAMES.iter().any(|empty| name == empty)
            {
                let line = name.span().start().line;
                complaints.push(format!(
                    "{path}:{line}: `{name}` says nothing: name the concept"
                ));
            }
        });
    }
    conclude(&complaints);
}

#[test]
fn every_member_takes_over_the_lints() {
    let mut complaints = Vec::new();
    for member in members() {
        let manifest = read(&format!("{member}/Cargo.toml"));
        let exempt = WITHOUT_LINTS.iter().any(|(name, _)| *name == member);
        if !exempt && section(&manifest, "[lints]") != ["workspace = true"] {
            complaints.push(format!(
                "{member}/Cargo.toml: add `[lints]` with `workspace = true`"
            ));
        }
    }
    conclude(&complaints);
}

#[test]
fn the_model_stays_pure() {
    let manifest = read("libs/model/Cargo.toml");
    let complaints: Vec<String> = section(&manifest, "[dependencies]")
        .iter()
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !MODEL_DEPENDENCIES.contains(name))
        .map(|name| {
            format!("libs/model/Cargo.toml: `{name}`: does it read a clock, draw, or do I/O?")
        })
        .collect();
    conclude(&complaints);
}

/// The lines of a manifest's section that say something.
fn section<'a>(manifest: &'a str, header: &str) -> Vec<&'a str> {
    manifest
        .lines()
        .skip_while(|line| line.trim() != header)
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
        .collect()
}

/// The first cells in backticks of the tables under a heading of a document.
fn table(document: &str, heading: &str) -> BTreeSet<String> {
    document
        .lines()
        .skip_while(|line| *line != heading)
        .skip(1)
        .take_while(|line| !line.starts_with("## "))
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'))
        .map(|(cell, _)| cell.to_owned())
        .collect()
}

fn compare(document: &str, listed: &BTreeSet<String>, real: &BTreeSet<String>) {
    let missing = real
        .difference(listed)
        .map(|name| format!("{document}: `{name}` is missing"));
    let gone = listed
        .difference(real)
        .map(|name| format!("{document}: `{name}` is listed and does not exist"));
    let complaints: Vec<String> = missing.chain(gone).collect();
    assert!(
        !real.is_empty(),
        "nothing was found to compare {document} with"
    );
    conclude(&complaints);
}

/// The texts in a file's `reasons!` list.
fn reasons(path: &str) -> BTreeSet<String> {
    let code = read(path);
    let (_, list) = code.split_once("\nreasons! {").expect("a list of reasons");
    let (list, _) = list.split_once("\n}").expect("its end");
    // Those of doc comments are inside an attribute's brackets.
    let tokens = tokens(list).into_iter().map(|token| token.to_string());
    tokens
        .filter_map(|token| Some(token.strip_prefix('"')?.strip_suffix('"')?.to_owned()))
        .collect()
}

const REASONS: &str = "node/src/error/reason.rs";

#[test]
fn the_reasons_of_errors_are_documented() {
    let document = read("docs/reference/errors.md");
    compare(
        "docs/reference/errors.md, Error reasons",
        &table(&document, "## Error reasons"),
        &reasons(REASONS),
    );
}

#[test]
fn the_rust_client_knows_every_reason() {
    const LIST: &str = "clients/rust/src/error/reason.rs";
    compare(LIST, &reasons(LIST), &reasons(REASONS));
}

/// It hands reasons on as strings, and lists only those that it acts on.
#[test]
fn the_python_client_names_only_reasons_that_exist() {
    const LIST: &str = "clients/python/src/lockstep/errors.py";
    let code = read(LIST);
    let is_reason =
        |text: &&str| text.len() > 3 && text.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let named = code.split('"').filter(is_reason).map(str::to_owned);
    let named: BTreeSet<String> = named.collect();
    compare(LIST, &named, &(&named & &reasons(REASONS)));
}

#[test]
fn the_keys_of_the_configuration_are_documented() {
    let code = read("node/src/process/config/raw.rs");
    let (_, keys) = code.split_once("\nkeys! {").expect("the keys");
    let keys = keys.lines().filter_map(|line| line.split_once("[\""));
    let real = keys.map(|(key, _)| key.trim().to_owned()).collect();
    let document = read("docs/reference/configuration.md");
    compare(
        "docs/reference/configuration.md, Keys",
        &table(&document, "## Keys"),
        &real,
    );
}

#[test]
fn every_member_has_its_place_in_the_code_map() {
    let document = read("ARCHITECTURE.md");
    let complaints: Vec<String> = members()
        .iter()
        .filter(|member| !document.contains(&format!("`{member}/`")))
        .map(|member| format!("ARCHITECTURE.md: `{member}/` is missing"))
        .collect();
    conclude(&complaints);
}

#[test]
fn functions_are_told_from_what_looks_like_them() {
    let code = r##"
        // fn comment() {
        /* fn /* nested */ { */
        fn one<'a>(a: &'a str) -> char { let _ = ("}\"{", r#"}"#, b'}', '\'', '\u{7d}'); '{' }
        type F = fn(u8) -> u8;
        trait T { fn declared(a: [u8; 3]);
            fn two() {
                if true { }
            }
        }
        implement! { fn three() {
        } }
    "##;
    let functions = functions(code);
    let found: Vec<(&str, usize, usize)> = functions
        .iter()
        .map(|function| (function.name.as_str(), function.line, function.lines))
        .collect();
    assert_eq!(found, [("one", 4, 1), ("two", 7, 3), ("three", 11, 2)]);
}
