//! Where results and hints are written.
//!
//! Invariant: nothing else writes to standard output or standard error, apart from the argument
//! parser. If the reader goes away, that ends the output and is not an error. Hints, errors, JSON and
//! data on a terminal have their control characters escaped: they quote what other users wrote.

use std::{
    fmt::Display,
    io::{self, IsTerminal as _, Write as _},
};

use lockstep_model::text::{excerpt, is_control, printable_json};
use lockstep_text_io::log::json_line;
use serde::Serialize;
use serde_json::json;

use crate::{args::Format, exit::Failure};

/// The standard streams.
#[derive(Debug)]
pub(crate) struct Output {
    format: Format,
    terminal: bool,
    colour: bool,
}

/// How a piece of text looks on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// As everything.
    Plain,
    /// The head of a table.
    Head,
    /// Something is wrong.
    Bad,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        let terminal = io::stdout().is_terminal();
        // https://no-color.org: any value but an empty one.
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            format,
            terminal,
            colour: terminal && !unwanted,
        }
    }

    pub(crate) const fn format(&self) -> Format {
        self.format
    }

    /// True if people look at it as it is written.
    pub(crate) const fn is_terminal(&self) -> bool {
        self.terminal
    }

    pub(crate) const fn has_colour(&self) -> bool {
        self.colour
    }

    /// Writes text, as it is.
    pub(crate) fn write(&self, text: &str) -> Result<(), Failure> {
        self.write_bytes(text.as_bytes())
    }

    /// Writes a value or a message: byte for byte, except to a terminal.
    pub(crate) fn write_data(&self, data: &[u8]) -> Result<(), Failure> {
        if !self.terminal {
            return self.write_bytes(data);
        }
        let text = String::from_utf8_lossy(data).replace("\r\n", "\n");
        self.write(&escape(&text))
    }

    fn write_bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        let written = out.write_all(bytes).and_then(|()| out.flush());
        written.map_err(|error| {
            if error.kind() == io::ErrorKind::BrokenPipe {
                Failure::OutputClosed
            } else {
                Failure::Other(format!("cannot write the output: {error}"))
            }
        })
    }

    /// Standard output itself, for what is no text.
    pub(crate) fn bytes(&self) -> impl io::Write + Send + use<> {
        io::stdout()
    }

    /// Writes a JSON document, on lines of its own.
    pub(crate) fn json(&self, document: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(document)
            .map_err(|error| Failure::Other(format!("cannot write JSON: {error}")))?;
        self.write(&json_text(&text))
    }

    /// Writes a JSON document on one line, so that a stream of them can be read line by line.
    pub(crate) fn json_line(&self, document: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string(document)
            .map_err(|error| Failure::Other(format!("cannot write JSON: {error}")))?;
        self.write(&json_text(&text))
    }

    /// Reports a change that people need no words for. A program that asks for JSON always gets a document.
    pub(crate) fn changed(&self, document: &impl Serialize) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.json(document),
            Format::Table => Ok(()),
        }
    }

    /// Writes a question for somebody at a terminal, who answers on the same line.
    pub(crate) fn prompt(&self, words: &str) {
        let _unwritten = write!(io::stderr().lock(), "lockstepctl: {} ", excerpt(words));
    }

    /// Tells something by the way.
    pub(crate) fn hint(&self, words: impl Display) {
        let words = words.to_string();
        self.tell(&words, &json!({"hint": words}));
    }

    /// Tells something by the way, if there is somebody at a terminal.
    pub(crate) fn progress(&self, words: impl Display) {
        if io::stderr().is_terminal() {
            self.hint(words);
        }
    }

    /// Tells why there is no result.
    pub(crate) fn error(&self, failure: &Failure) {
        let Some(words) = failure.words() else {
            return;
        };
        let error =
            json!({"message": words, "reason": failure.reason(), "exit_code": failure.code()});
        self.tell(&format!("error: {words}"), &json!({"error": error}));
    }

    /// Writes one line to standard error.
    fn tell(&self, words: &str, document: &serde_json::Value) {
        let line = match self.format {
            Format::Table => format!("lockstepctl: {}\n", excerpt(words)),
            Format::Json => json_line(&document.to_string()),
        };
        // Nothing can be done about a standard error that is closed.
        let _unwritten = io::stderr().lock().write_all(line.as_bytes());
    }
}

/// The same JSON with a final newline, and with the control characters escaped that JSON allows as they are.
fn json_text(json: &str) -> String {
    printable_json(json) + "\n"
}

/// Escapes control characters other than newline and tab.
fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len() + 1);
    for c in text.chars() {
        if is_control(c) && !matches!(c, '\n' | '\t') {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

impl Style {
    /// The text with the codes of this style around it.
    pub(crate) fn paint(self, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Head => format!("\x1b[1m{text}\x1b[0m"),
            Self::Bad => format!("\x1b[31m{text}\x1b[0m"),
        }
    }
}
