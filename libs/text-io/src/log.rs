//! Makes the lines of a log fit for a terminal, whoever wrote what they quote.
//!
//! Invariant: an event is one line, without control characters or very long texts. Its JSON stays valid.

use std::{borrow::Cow, fmt, io};

use lockstep_model::text::{self, MAX_LINE_CHARS};
use serde_json::Value;
use tracing_subscriber::{
    field::RecordFields,
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
    },
};

/// The usual fields of a text log, as an [excerpt](text::excerpt).
#[derive(Clone, Copy, Debug)]
pub struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut plain = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut plain), fields)?;
        writer.write_str(&text::excerpt(&plain))
    }
}

/// Passes each write through [`json_line`]. `tracing_subscriber` writes an event in one piece.
#[derive(Debug)]
pub struct EscapedJson<W>(pub W);

impl<W: io::Write> io::Write for EscapedJson<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = json_line(&String::from_utf8_lossy(event));
        self.0.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A JSON document as a line with its end. It decodes to the same texts, unless they are over [`MAX_LINE_CHARS`] long.
#[must_use]
pub fn json_line(json: &str) -> String {
    let json = json.trim_end();
    let shorter = (json.len() > MAX_LINE_CHARS).then(|| {
        let mut document = serde_json::from_str(json).ok()?;
        shorten(&mut document).then(|| document.to_string())
    });
    text::printable_json(shorter.flatten().as_deref().unwrap_or(json)) + "\n"
}

/// True if a text was too long.
fn shorten(value: &mut Value) -> bool {
    let each = |any: bool, value: &mut Value| shorten(value) || any;
    match value {
        Value::String(whole) => {
            let Cow::Owned(shorter) = text::shorten(whole, MAX_LINE_CHARS) else {
                return false;
            };
            *whole = shorter;
            true
        }
        Value::Array(items) => items.iter_mut().fold(false, each),
        Value::Object(fields) => fields.values_mut().fold(false, each),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        sync::Mutex,
    };

    use tracing::{Subscriber, subscriber::with_default};

    use super::*;

    const NAME: &str = "é\\\"\n\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2066}";

    /// The two lines that a subscriber writes about an odd name and a long one.
    fn logged<S: Subscriber + Send + Sync>(make: impl Fn(File) -> S) -> io::Result<Vec<String>> {
        let log = tempfile::NamedTempFile::new()?;
        with_default(make(log.reopen()?), || {
            let _span = tracing::info_span!("call", queue = %NAME).entered();
            tracing::info!(queue = %NAME, "no {NAME}");
            tracing::info!("no a{}z here", NAME.repeat(20_000));
        });
        let log = fs::read_to_string(log)?;
        let lines: Vec<_> = log.split_terminator('\n').map(str::to_owned).collect();
        assert_eq!(lines.len(), 2);
        for line in &lines {
            assert!(!line.contains(text::is_control), "{line:?}");
            assert!(line.len() < 6 * MAX_LINE_CHARS, "{} bytes", line.len());
        }
        Ok(lines)
    }

    #[test]
    fn a_text_log_escapes_and_shortens_messages_fields_and_spans() {
        let lines = logged(|file| {
            let log = tracing_subscriber::fmt().with_ansi(false);
            log.fmt_fields(EscapedFields).with_writer(file).finish()
        });
        let lines = lines.unwrap();
        let field = format!("queue={}", text::printable(NAME));
        assert_eq!(lines[0].matches(&field).count(), 2, "{}", lines[0]);
        assert!(lines[1].contains("no a") && lines[1].ends_with("z here"));
    }

    #[test]
    fn a_json_log_decodes_to_what_was_logged() {
        let lines = logged(|file| {
            let log = tracing_subscriber::fmt().json();
            log.with_writer(Mutex::new(EscapedJson(file))).finish()
        });
        let lines = lines.unwrap();
        let [odd, long] = [0, 1].map(|at| serde_json::from_str::<Value>(&lines[at]).unwrap());
        assert_eq!(odd["fields"]["queue"], NAME);
        assert_eq!(odd["fields"]["message"], format!("no {NAME}"));
        assert_eq!(long["span"]["queue"], NAME);
        let long = long["fields"]["message"].as_str().unwrap();
        assert!(long.starts_with("no a") && long.contains('…') && long.ends_with("z here"));
    }
}
