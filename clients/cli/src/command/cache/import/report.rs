//! The progress and the result of an import.
//!
//! Invariant: all keys are counted, however few are listed.

use std::{
    io::{self, IsTerminal as _},
    mem,
    time::{Duration, Instant},
};

use crate::{
    args::Format,
    command::cache::get::escaped,
    exit::{self, Failure},
    output::Output,
    progress::Progress,
    row::{ImportReport, ImportedDatabase, NotCopied},
    table::{Cell, Table},
};

/// Keys that are listed as not copied. They are kept in memory until the end.
const MAX_LISTED: usize = 10_000;
/// Of each of their names: enough to tell which it is.
const MAX_NAME_BYTES: usize = 2_048;
/// Between two lines of progress where no terminal shows a bar.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Report<'o> {
    output: &'o Output,
    result: ImportReport,
    pub(super) current: ImportedDatabase,
    /// How many keys the current database had at the start.
    total: u64,
    bar: Progress,
    logged_at: Option<Instant>,
}

impl<'o> Report<'o> {
    pub(super) fn new(output: &'o Output) -> Self {
        Self {
            output,
            result: ImportReport::default(),
            current: ImportedDatabase::default(),
            total: 0,
            bar: Progress::new(),
            logged_at: None,
        }
    }

    pub(super) fn begin(&mut self, database: u32, namespace: &str, keys: u64) {
        self.current.database = database;
        namespace.clone_into(&mut self.current.namespace);
        (self.total, self.bar, self.logged_at) = (keys, Progress::new(), None);
        self.show_progress("");
    }

    pub(super) fn end(&mut self) {
        self.bar.clear();
        self.result.databases.push(mem::take(&mut self.current));
    }

    pub(super) fn not_copied(&mut self, name: &[u8], reason: String) {
        self.current.not_copied += 1;
        if self.result.not_copied.len() < MAX_LISTED {
            let name = name.get(..MAX_NAME_BYTES).unwrap_or(name);
            self.result
                .not_copied
                .push(NotCopied::new(self.current.database, name, reason));
        } else {
            self.result.truncated = true;
        }
    }

    pub(super) fn show_progress(&mut self, detail: &str) {
        let (database, total) = (self.current.database, self.total);
        let done = self.current.copied + self.current.vanished + self.current.not_copied;
        if io::stderr().is_terminal() {
            let left = u32::try_from(total.saturating_sub(done)).unwrap_or(u32::MAX);
            self.bar.left(left, &format!("db {database}{detail}"));
        } else if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            self.output.hint(format_args!(
                "database {database}: {done} of {total} keys{detail}"
            ));
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.result.databases.is_empty()
    }

    /// Prints the result; the exit code.
    pub(super) fn print(&self) -> Result<u8, Failure> {
        let output = self.output;
        let printed = match output.format() {
            Format::Json => output.json(&self.result),
            Format::Table => output.write(&self.tables()),
        };
        // A reader that leaves early must not turn missing keys into a success.
        if !matches!(printed, Err(Failure::OutputClosed)) {
            printed?;
        }
        let extra: u64 = self.result.databases.iter().map(|it| it.extra).sum();
        let missing: u64 = self.result.databases.iter().map(|it| it.not_copied).sum();
        if self.is_empty() {
            output.hint("Redis has no keys");
        }
        if extra > 0 {
            output.hint(format_args!(
                "keys that only Lockstep has: {extra}; --prune deletes them"
            ));
        }
        if self.result.truncated {
            output.hint(format_args!("only the first {MAX_LISTED} keys are listed"));
        }
        if missing == 0 {
            return Ok(exit::OK);
        }
        output.hint(format_args!("keys that were not copied: {missing}"));
        Ok(exit::INCOMPLETE)
    }

    fn tables(&self) -> String {
        let mut table = Table::new([
            "DATABASE",
            "NAMESPACE",
            "COPIED",
            "VANISHED",
            "NOT COPIED",
            "EXTRA",
            "PRUNED",
        ]);
        for it in &self.result.databases {
            let names = [Cell::from(it.database), it.namespace.as_str().into()];
            let counts = [it.copied, it.vanished, it.not_copied, it.extra, it.pruned];
            table.row(names.into_iter().chain(counts.map(Cell::from)));
        }
        let counts = table.render(self.output.has_colour());
        if self.result.not_copied.is_empty() {
            return counts;
        }
        let mut table = Table::new(["DATABASE", "NOT COPIED BECAUSE", "KEY"]);
        for it in &self.result.not_copied {
            table.row([
                it.database.into(),
                Cell::bad(&it.reason),
                escaped(&it.bytes).into(),
            ]);
        }
        format!("{}\n{counts}", table.render(self.output.has_colour()))
    }
}
