//! The results of a benchmark, as a table and as JSON.

use std::process::ExitCode;

use serde_json::{Map, Value, json};

use crate::comparison::{Comparison, Verdict};

/// The figures of one run: each name, with its unit, and its value.
pub(crate) type Figures = Vec<(&'static str, f64)>;

/// One figure in all runs.
pub(crate) struct Line {
    pub(crate) figure: &'static str,
    pub(crate) runs: Comparison,
    /// Whether it must not be worse than the baseline's.
    pub(crate) is_judged: bool,
    /// The most that it may be, whatever the baseline does.
    pub(crate) limit: Option<f64>,
}

impl Line {
    pub(crate) fn new(figure: &'static str, is_judged: bool) -> Self {
        Self { figure, runs: Comparison::default(), is_judged, limit: None }
    }

    /// The lines of one run, without a baseline.
    pub(crate) fn alone(figures: Figures) -> Vec<Self> {
        let runs = |value| Comparison { measured: vec![value], baseline: Vec::new() };
        figures.into_iter().map(|(figure, value)| Self { runs: runs(value), ..Self::new(figure, false) }).collect()
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        match self.limit {
            Some(limit) if median(&self.runs.measured).is_none_or(|it| it > limit) => Some(Verdict::Worse),
            _ if self.is_judged => Some(self.runs.verdict()),
            limit => limit.map(|_| Verdict::Ok),
        }
    }
}

fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    Some(f64::midpoint(*values.get(values.len() / 2)?, values[(values.len() - 1) / 2]))
}

/// Prints lines as they are measured, and remembers those that did not pass.
pub(crate) struct Table {
    not_ok: Vec<(Verdict, String)>,
}

impl Table {
    pub(crate) fn start() -> Self {
        print_row(["ROW", "FIGURE", "MEASURED", "BASELINE", "RATIO", "NOISE", "PAIRS", "LIMIT", "VERDICT"]);
        Self { not_ok: Vec::new() }
    }

    /// Prints the lines of `row`, and returns their medians. The baseline's have the prefix `released_`.
    pub(crate) fn add(&mut self, row: &str, lines: &[Line]) -> Map<String, Value> {
        let number = |number: Option<f64>| number.map(|it| format!("{it:.2}")).unwrap_or_default();
        let rounded = |value: f64| json!((100.0 * value).round() / 100.0);
        let mut figures = Map::new();
        for line @ Line { figure, runs, limit, .. } in lines {
            let (measured, baseline, verdict) = (median(&runs.measured), median(&runs.baseline), line.verdict());
            print_row([
                row,
                figure,
                &number(measured),
                &number(baseline),
                &number(baseline.map(|_| runs.ratio())),
                &runs.noise().map(|it| format!("{:.0}%", 100.0 * it)).unwrap_or_default(),
                &baseline.map(|_| runs.baseline.len().to_string()).unwrap_or_default(),
                &number(*limit),
                &verdict.map(|it| it.to_string()).unwrap_or_default(),
            ]);
            self.not_ok.extend(verdict.filter(|it| *it != Verdict::Ok).map(|it| (it, format!("{row} {figure}"))));
            figures.extend(measured.map(|it| ((*figure).to_owned(), rounded(it))));
            figures.extend(baseline.map(|it| (format!("released_{figure}"), rounded(it))));
        }
        figures
    }

    /// Prints `results` as the last line. Fails if a figure is worse.
    pub(crate) fn finish(self, results: Map<String, Value>) -> ExitCode {
        for (verdict, figure) in &self.not_ok {
            eprintln!("{verdict}: {figure}");
        }
        println!("{}", Value::Object(results));
        ExitCode::from(u8::from(self.not_ok.iter().any(|(verdict, _)| *verdict == Verdict::Worse)))
    }
}

fn print_row([row, figure, measured, baseline, ratio, noise, pairs, limit, verdict]: [&str; 9]) {
    println!("{row:<16}{figure:<26}{measured:>10}{baseline:>10}{ratio:>7}{noise:>7}{pairs:>7}{limit:>8}  {verdict}");
}
