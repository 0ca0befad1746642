//! The control plane that is measured, and the release that it is compared with.

use std::path::{Path, PathBuf};

use crate::comparison::{MOST_PAIRS, Verdict};
use crate::table::{Figures, Line};

#[derive(clap::Args)]
pub(crate) struct Programs {
    /// Measure this program instead
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_portolan"))]
    pub(crate) portolan: PathBuf,
    /// The baseline: the release build of 0.1.2
    #[arg(long, value_name = "FILE", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/portolan-0.1.2"))]
    released: PathBuf,
    /// Run both programs at least this often. More runs follow, up to 8, while a figure may be worse
    #[arg(long, value_name = "NUMBER", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=MOST_PAIRS as i64))]
    pairs: u8,
}

impl Programs {
    /// Runs `measure` on both programs in turn, until each of the `judged` figures is decided or the pairs are used up.
    pub(crate) fn compare(&self, judged: &[&str], mut measure: impl FnMut(&Path) -> Figures) -> Vec<Line> {
        let (released, mut lines) = (self.released(), Vec::<Line>::new());
        for pair in 1..=MOST_PAIRS {
            // The order alternates too, so that a machine that keeps getting slower favors neither.
            let (baseline, measured) = if pair % 2 == 1 {
                (measure(released), measure(&self.portolan))
            } else {
                let measured = measure(&self.portolan);
                (measure(released), measured)
            };
            if lines.is_empty() {
                lines.extend(measured.iter().map(|(name, _)| Line::new(name, judged.contains(name))));
                assert_eq!(
                    lines.iter().filter(|line| line.is_judged).count(),
                    judged.len(),
                    "{judged:?} in {measured:?}"
                );
            }
            for ((line, (_, measured)), (_, baseline)) in lines.iter_mut().zip(measured).zip(baseline) {
                line.runs.measured.push(measured);
                line.runs.baseline.push(baseline);
            }
            if pair >= self.pairs.into() && lines.iter().all(|line| line.verdict() != Some(Verdict::Unclear)) {
                break;
            }
        }
        lines
    }

    /// Exits if the file is missing.
    fn released(&self) -> &Path {
        if !self.released.is_file() {
            eprintln!(
                "{} is missing: build it with `bash .ci/run baseline`, or pass --released",
                self.released.display()
            );
            std::process::exit(2);
        }
        &self.released
    }
}
