//! The report of a benchmark: a table for people, figures for comparison.
//!
//! Invariant: both show medians over the rounds of the same runs. A ratio divides such medians, and
//! says how many times as much the first peer has as the second.

use lockstep_harness::figure::{Figures, Goal, quantile};

/// A scenario of some benchmark, as it is reported.
pub trait Reported: Copy + PartialEq {
    /// What one run gives.
    type Measured;

    /// What its figures' names hold, after the peer's.
    fn figure(self) -> String;
    /// The first two columns of its part of the table. Scenarios with the same heading share a part.
    fn heading(self) -> [String; 2];
    /// The other columns, and its figures.
    fn quantities(self) -> Vec<Quantity<Self::Measured>>;
}

/// A quantity of a run.
pub struct Quantity<M> {
    column: &'static str,
    /// The end of the figure's name.
    pub figure: &'static str,
    /// Of the figure.
    pub unit: &'static str,
    /// In the table.
    decimals: usize,
    is_compared: bool,
    /// What it is. Not a number where the peer does not count it.
    pub of: fn(&M) -> f64,
}

/// A quantity by which peers are compared.
pub const fn compared<M>(
    column: &'static str,
    figure: &'static str,
    unit: &'static str,
    decimals: usize,
    of: fn(&M) -> f64,
) -> Quantity<M> {
    Quantity {
        column,
        figure,
        unit,
        decimals,
        is_compared: true,
        of,
    }
}

/// A quantity that explains others.
pub const fn detail<M>(
    column: &'static str,
    figure: &'static str,
    unit: &'static str,
    decimals: usize,
    of: fn(&M) -> f64,
) -> Quantity<M> {
    Quantity {
        is_compared: false,
        ..compared(column, figure, unit, decimals, of)
    }
}

/// What a figure should be.
#[derive(Clone, Debug)]
pub struct Agreed {
    /// The figure's whole name.
    pub name: &'static str,
    /// The goal.
    pub goal: Goal,
}

/// A goal for the figure of this name.
#[must_use]
pub const fn agreed(name: &'static str, goal: Goal) -> Agreed {
    Agreed { name, goal }
}

/// Which peer is compared with which: whose numbers are divided, and by whose.
pub type Comparison = (&'static str, &'static str);

/// All runs of one scenario against one peer.
pub struct Runs<S: Reported> {
    /// The peer.
    pub peer: &'static str,
    /// The scenario.
    pub scenario: S,
    /// Round after round.
    pub runs: Vec<S::Measured>,
}

impl<S: Reported> Runs<S> {
    /// The median over the rounds of something that each has.
    #[must_use]
    pub fn median(&self, of: impl Fn(&S::Measured) -> f64) -> f64 {
        let each: Vec<f64> = self.runs.iter().map(of).collect();
        quantile(&each, 0.5)
    }
}

/// The runs of all peers, in the order in which they were first made.
pub struct Book<S: Reported> {
    all: Vec<Runs<S>>,
}

impl<S: Reported> Default for Book<S> {
    fn default() -> Self {
        Self { all: Vec::new() }
    }
}

impl<S: Reported> Book<S> {
    /// Adds a run.
    pub fn record(&mut self, peer: &'static str, scenario: S, measured: S::Measured) {
        let mut all = self.all.iter_mut();
        match all.find(|runs| runs.peer == peer && runs.scenario == scenario) {
            Some(runs) => runs.runs.push(measured),
            None => self.all.push(Runs {
                peer,
                scenario,
                runs: vec![measured],
            }),
        }
    }

    /// All runs.
    #[must_use]
    pub fn all(&self) -> &[Runs<S>] {
        &self.all
    }

    /// The runs of one scenario against one peer.
    #[must_use]
    pub fn of(&self, peer: &str, scenario: S) -> Option<&Runs<S>> {
        let mut all = self.all.iter();
        all.find(|runs| runs.peer == peer && runs.scenario == scenario)
    }

    fn scenarios(&self) -> Vec<S> {
        once_each(self.all.iter().map(|runs| runs.scenario))
    }

    /// For each quantity, how many times as much the one has as the other; none unless both were measured.
    fn ratios(
        &self,
        (peer, over): Comparison,
        scenario: S,
    ) -> Option<impl Iterator<Item = (Quantity<S::Measured>, f64)>> {
        let (peer, over) = (self.of(peer, scenario)?, self.of(over, scenario)?);
        Some(scenario.quantities().into_iter().map(move |quantity| {
            let ratio = peer.median(quantity.of) / over.median(quantity.of);
            (quantity, ratio)
        }))
    }

    /// For each scenario at a fixed rate: its latency against that of an only client, and the servers' CPU against that at
    /// their peak. `extremes` names those two scenarios.
    pub fn add_open_loop(
        &self,
        figures: &mut Figures,
        agreed: &[Agreed],
        extremes: impl Fn(S) -> Option<(S, S)>,
        p50: fn(&S::Measured) -> f64,
        cores: fn(&S::Measured) -> f64,
    ) {
        for runs in self.all() {
            let Some((idle, peak)) = extremes(runs.scenario) else {
                continue;
            };
            let ratios = [
                ("p50_over_idle_p50", idle, p50),
                ("server_cpu_over_peak", peak, cores),
            ];
            for (ratio, scenario, of) in ratios {
                if let Some(other) = self.of(runs.peer, scenario) {
                    let name = format!("{}_{}_{ratio}", runs.peer, runs.scenario.figure());
                    add(
                        figures,
                        &name,
                        runs.median(of) / other.median(of),
                        "ratio",
                        agreed,
                    );
                }
            }
        }
    }

    /// Adds the figures of all runs, `PEER_SCENARIO_QUANTITY`, and after them those of the comparisons,
    /// `PEER_SCENARIO_QUANTITY_over_PEER`. What was not measured has no figure.
    pub fn add_figures(
        &self,
        figures: &mut Figures,
        comparisons: &[Comparison],
        agreed: &[Agreed],
    ) {
        for runs in &self.all {
            for quantity in runs.scenario.quantities() {
                let name = format!(
                    "{}_{}_{}",
                    runs.peer,
                    runs.scenario.figure(),
                    quantity.figure
                );
                add(
                    figures,
                    &name,
                    runs.median(quantity.of),
                    quantity.unit,
                    agreed,
                );
            }
        }
        for &(peer, over) in comparisons {
            for scenario in self.scenarios() {
                let ratios = self.ratios((peer, over), scenario).into_iter().flatten();
                for (quantity, ratio) in ratios.filter(|(quantity, _)| quantity.is_compared) {
                    let name = format!(
                        "{peer}_{}_{}_over_{over}",
                        scenario.figure(),
                        quantity.figure
                    );
                    add(figures, &name, ratio, "ratio", agreed);
                }
            }
        }
    }

    /// The table. Each scenario has a line for each peer, which begins with its `label`, and one for each comparison.
    #[must_use]
    pub fn table(
        &self,
        comparisons: &[Comparison],
        label: impl Fn(&Runs<S>) -> [String; 2],
    ) -> String {
        let scenarios = self.scenarios();
        let headings = once_each(scenarios.iter().map(|scenario| scenario.heading()));
        let parts = headings.into_iter().map(|heading| {
            let mut rows = Vec::new();
            for &scenario in scenarios.iter().filter(|it| it.heading() == heading) {
                let quantities = scenario.quantities();
                if rows.is_empty() {
                    rows.push(row(
                        heading.clone(),
                        quantities.iter().map(|it| it.column.to_owned()),
                    ));
                }
                for runs in self.all.iter().filter(|runs| runs.scenario == scenario) {
                    let cells = quantities
                        .iter()
                        .map(|it| cell(runs.median(it.of), it.decimals));
                    rows.push(row(label(runs), cells));
                }
                rows.extend(comparisons.iter().filter_map(|&(peer, over)| {
                    let cells = self
                        .ratios((peer, over), scenario)?
                        .map(|(quantity, ratio)| match quantity.is_compared {
                            true => cell(ratio, 2),
                            false => String::new(),
                        });
                    Some(row([format!("  {peer} / {over}"), String::new()], cells))
                }));
            }
            aligned(&rows)
        });
        parts.collect::<Vec<_>>().join("\n")
    }
}

fn row(label: [String; 2], cells: impl Iterator<Item = String>) -> Vec<String> {
    label.into_iter().chain(cells).collect()
}

/// Adds one figure, if it was measured.
pub fn add(figures: &mut Figures, name: &str, value: f64, unit: &str, agreed: &[Agreed]) {
    if value.is_nan() {
        return;
    }
    match agreed.iter().find(|agreed| agreed.name == name) {
        Some(agreed) => figures.judge(name, value, unit, agreed.goal),
        None => figures.note(name, value, unit),
    }
}

/// In the order of their first places.
fn once_each<T: PartialEq>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut once = Vec::new();
    for one in all {
        if !once.contains(&one) {
            once.push(one);
        }
    }
    once
}

fn cell(value: f64, decimals: usize) -> String {
    if value.is_nan() {
        "-".to_owned()
    } else {
        format!("{value:.decimals$}")
    }
}

/// Columns as wide as their widest cell: the first to the left, all others to the right.
#[must_use]
pub fn aligned(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(String::len).max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).enumerate();
        let line = cells.map(|(column, (cell, width))| match column {
            0 => format!("{cell:<width$}"),
            _ => format!("  {cell:>width$}"),
        });
        text.push_str(line.collect::<String>().trim_end());
        text.push('\n');
    }
    text
}
