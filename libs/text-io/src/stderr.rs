//! What a program tells people on standard error, outside its log.
//!
//! Invariant: each line is an [excerpt](text::excerpt). Whoever quotes input that may have line breaks escapes those first.

use std::{
    fmt::Display,
    io::{self, Write as _},
    process,
};

use lockstep_model::text;

/// Most lines of one message: more than any help has.
const MAX_LINES: usize = 200;

/// Writes a message, which may have several lines.
pub fn say(message: impl Display) {
    // If this write fails, there is nowhere left to report it.
    let _ = io::stderr().write_all(excerpts(&message.to_string()).as_bytes());
}

/// Writes the help or the version that was asked for, or what is wrong with a command line.
pub fn print_usage(error: &clap::Error) {
    if error.use_stderr() {
        say(error);
    } else {
        // The reader has seen enough.
        let _ = error.print();
    }
}

/// Ends the program as [`clap::Error::exit`] does, which would repeat a wrong argument as it is.
pub fn exit_with_usage(error: &clap::Error) -> ! {
    print_usage(error);
    process::exit(error.exit_code())
}

fn excerpts(message: &str) -> String {
    let mut lines = message.lines();
    let mut shown: Vec<_> = lines.by_ref().take(MAX_LINES).map(text::excerpt).collect();
    let left_out = lines.count();
    if left_out > 0 {
        shown.push(format!("and {left_out} more lines"));
    }
    shown.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_its_lines_and_is_short_and_harmless() {
        assert_eq!(
            excerpts("a:\n  \u{9b}\u{202e}\n"),
            "a:\n  \\u{9b}\\u{202e}\n"
        );
        let long = excerpts(&format!("begin{}end", "\0".repeat(100_000)));
        assert!(long.starts_with("begin\\u{0}") && long.ends_with("\\u{0}end\n"));
        assert_eq!(long.chars().count(), text::MAX_LINE_CHARS + 2);
        let many = excerpts(&"a\n".repeat(MAX_LINES + 7));
        assert_eq!(many, "a\n".repeat(MAX_LINES) + "and 7 more lines\n");
    }
}
