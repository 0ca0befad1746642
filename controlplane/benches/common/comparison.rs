//! Decides from alternating runs whether a figure is worse than the baseline's. Pure.
//!
//! Two runs that follow each other see about the same machine, so each pair gives one ratio. The spread of those ratios is
//! the noise. Lower figures are better.

use std::fmt;

/// A ratio up to this is never a regression, however exactly it is measured.
const TOLERANCE: f64 = 1.1;
/// Student's t for a one-sided confidence of 99.9%, with two to eight pairs. It is that high because a figure is judged
/// again after each pair.
const STUDENT: [f64; 7] = [318.3, 22.33, 10.21, 7.17, 5.89, 5.21, 4.79];
/// No figure is measured more often than this.
pub(crate) const MOST_PAIRS: usize = STUDENT.len() + 1;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Verdict {
    Ok,
    /// Above the tolerance, but the noise could explain it. More pairs may decide.
    Unclear,
    Worse,
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(match self {
            Self::Ok => "ok",
            Self::Unclear => "unclear",
            Self::Worse => "WORSE",
        })
    }
}

/// One figure in each pair of runs.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) measured: Vec<f64>,
    pub(crate) baseline: Vec<f64>,
}

impl Comparison {
    /// The geometric mean of the pairs' ratios.
    pub(crate) fn ratio(&self) -> f64 {
        (self.logarithms().sum::<f64>() / self.baseline.len() as f64).exp()
    }

    /// The standard error of the ratio, as a fraction of it. One pair has none.
    pub(crate) fn noise(&self) -> Option<f64> {
        let (mean, pairs) = (self.ratio().ln(), self.baseline.len() as f64);
        let squares: f64 = self.logarithms().map(|it| (it - mean).powi(2)).sum();
        (pairs > 1.0).then(|| (squares / (pairs - 1.0) / pairs).sqrt())
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match self.noise() {
            _ if self.ratio() <= TOLERANCE => Verdict::Ok,
            Some(noise) if self.ratio().ln() > STUDENT[self.baseline.len().min(MOST_PAIRS) - 2] * noise => {
                Verdict::Worse
            }
            _ => Verdict::Unclear,
        }
    }

    fn logarithms(&self) -> impl Iterator<Item = f64> {
        // A cost beyond that at rest can come out as zero or less.
        let positive = |figure: &f64| figure.max(0.01);
        self.measured.iter().zip(&self.baseline).map(move |(ours, theirs)| (positive(ours) / positive(theirs)).ln())
    }
}
