//! Records an estimator's input, and runs the estimator on it again, so that a wrong decision can become a test.
//!
//! The recorded clients followed the recorded decisions. A replay is therefore meaningful up to the first decision that differs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::capacity::Capacity;
use super::source::Paths;
use super::{Context, Destination, Estimator, Outcome, PathStatus, Sample, Source, Zones};
use crate::feedback::Modes;
use crate::flat_map::FlatMap;
use crate::names::{Locality, RegionName};
use crate::plan::Plan;
use crate::policy::{EffectivePolicy, Failback, OutlierDetection};
use crate::topology::{Link, Topology};

/// How long frames are kept.
const KEPT: Duration = Duration::from_secs(600);
/// A recording has about this many segments. Each starts with the whole state, so the oldest can be dropped.
const SEGMENTS: u32 = 4;

/// One step. A field is left out if it is the same as in the frame before.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Frame {
    now: Duration,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<State>,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Settings>,
    /// Each source's plan, whether it is silent, and whether it is mixed.
    #[serde(skip_serializing_if = "Option::is_none")]
    sources: Option<Vec<(Plan, bool, bool)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    destinations: Option<Vec<(Locality, Destination)>>,
    /// By source and destination.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reports: Vec<(Locality, Locality, Vec<Sample>)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    transitions: Vec<PathStatus>,
}

/// All of an estimator's state, with the reports that it has yet to evaluate.
type State = (FlatMap<Locality, Paths>, FlatMap<Locality, Capacity>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    modes: Modes,
    failback: Failback,
    target_utilization_percent: Option<u32>,
    outlier_detection: Option<OutlierDetection>,
    round_trips: Vec<([RegionName; 2], Duration)>,
    zones: Option<Zones>,
}

/// The recent input of one estimator, within a budget.
#[derive(Debug)]
pub struct Recorder {
    budget: usize,
    /// Frames as JSON, each followed by a comma, with the time of the first.
    segments: VecDeque<(Duration, String)>,
    /// The present value of each field, unless the next frame must start a segment.
    latest: Option<Frame>,
    /// Input that exceeds the budget by itself is not recorded until then.
    paused_until: Duration,
}

impl Recorder {
    /// A recorder that keeps at most `budget` bytes.
    #[must_use]
    pub fn new(budget: usize) -> Self {
        Self { budget, segments: VecDeque::new(), latest: None, paused_until: Duration::ZERO }
    }

    /// Must be called when the estimator has changed other than by [`Estimator::record`] and [`Recorder::step`].
    pub fn interrupt(&mut self) {
        self.latest = None;
    }

    /// Calls [`Estimator::step`], and records its input and its transitions.
    pub fn step(&mut self, estimator: &mut Estimator, context: &Context<'_>, now: Duration) -> Outcome {
        if now < self.paused_until {
            return estimator.step(context, now);
        }
        let has_room = |(began, text): &(Duration, String)| {
            now < *began + KEPT / SEGMENTS && text.len() < self.budget / SEGMENTS as usize
        };
        let latest = self.latest.take().filter(|_| self.segments.back().is_some_and(has_room));
        let mut frame = Frame { now, ..Frame::default() };
        if latest.is_some() {
            let pending = estimator.all_paths().filter(|(.., path)| !path.pending.is_empty());
            frame.reports = pending.map(|(from, to, path)| (from.clone(), to.clone(), path.pending.clone())).collect();
        } else {
            frame.state = Some((estimator.sources.clone(), estimator.capacities.clone()));
            self.segments.back_mut().into_iter().for_each(|(_, text)| text.shrink_to_fit());
            self.segments.push_back((now, String::new()));
        }
        let latest = self.latest.insert(latest.unwrap_or_default());
        frame.settings = if_changed(&mut latest.settings, Settings::of(context));
        let sources = context.sources.iter().map(|it| (it.plan.clone(), it.silent, it.mixed));
        frame.sources = if_changed(&mut latest.sources, sources.collect());
        frame.destinations = if_changed(&mut latest.destinations, Vec::from_iter(context.destinations.clone()));
        let outcome = estimator.step(context, now);
        frame.transitions.clone_from(&outcome.transitions);
        self.append(&frame);
        outcome
    }

    fn append(&mut self, frame: &Frame) {
        if let Some(((_, text), Ok(json))) = self.segments.back_mut().map(|it| (it, serde_json::to_string(frame))) {
            text.extend([json.as_str(), ",\n"]);
        }
        let size = |segments: &VecDeque<(Duration, String)>| segments.iter().map(|(_, text)| text.len()).sum::<usize>();
        while size(&self.segments) > self.budget || self.segments.front().is_some_and(|it| it.0 + KEPT < frame.now) {
            self.segments.pop_front();
        }
        // Otherwise every step would copy the whole state.
        if self
            .segments
            .back()
            .is_none_or(|(_, text)| frame.state.is_some() && text.len() > self.budget / SEGMENTS as usize)
        {
            (self.latest, self.paused_until) = (None, frame.now + KEPT / SEGMENTS);
        }
    }

    /// The recording, for [`replay`].
    #[must_use]
    pub fn to_json(&self) -> String {
        let frames: String = self.segments.iter().map(|(_, text)| text.as_str()).collect();
        let version = env!("CARGO_PKG_VERSION");
        format!("{{\"version\":\"{version}\",\"frames\":[\n{}\n]}}\n", frames.trim_end_matches(",\n"))
    }
}

fn if_changed<T: Clone + PartialEq>(latest: &mut Option<T>, value: T) -> Option<T> {
    (latest.as_ref() != Some(&value)).then(|| latest.insert(value).clone())
}

impl Settings {
    fn of(context: &Context<'_>) -> Self {
        let from = context.sources.iter().take(1).map(|source| &source.plan.client.region);
        let pairs =
            from.flat_map(|from| context.topology.regions.iter().map(move |to| [from.clone(), to.name.clone()]));
        let round_trips =
            pairs.filter_map(|pair| context.topology.link(&pair[0], &pair[1]).map(|link| (pair, link.rtt)));
        Self {
            modes: context.modes,
            failback: context.policy.locality.failback,
            target_utilization_percent: Some(context.policy.locality.target_utilization_percent),
            outlier_detection: context.policy.outlier_detection,
            round_trips: round_trips.collect(),
            zones: context.zones.filter(|zones| !zones.is_quiet()).cloned(),
        }
    }
}

/// A step in which the state of a path changed, in the recording or in its replay.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Decision {
    /// The time since the start of the recording.
    pub at: Duration,
    /// What the recorded estimator decided.
    pub recorded: Vec<PathStatus>,
    /// What this version decides.
    pub replayed: Vec<PathStatus>,
}

/// Runs the estimator on a recording from `portolan explain --record`.
///
/// # Errors
///
/// If `json` is not a recording, or was made by a version whose estimator has other state.
pub fn replay(json: &str) -> Result<Vec<Decision>, serde_json::Error> {
    #[derive(Deserialize)]
    struct Recording {
        frames: Vec<Frame>,
    }
    let Recording { frames } = serde_json::from_str(json)?;
    let start = frames.first().map_or(Duration::ZERO, |frame| frame.now);
    let (mut estimator, mut settings, mut plans) = (Estimator::default(), Settings::default(), Vec::new());
    let (mut destinations, mut decisions) = (BTreeMap::new(), Vec::new());
    for frame in frames {
        if let Some(state) = frame.state {
            (estimator.sources, estimator.capacities) = state;
        }
        (settings, plans) = (frame.settings.unwrap_or(settings), frame.sources.unwrap_or(plans));
        destinations = frame.destinations.map_or(destinations, BTreeMap::from_iter);
        for (from, to, samples) in frame.reports {
            // They were recorded after their identities were bounded.
            samples.into_iter().for_each(|sample| estimator.accept(&from, &to, sample));
        }
        let links = settings.round_trips.iter().cloned();
        let links = links.map(|(between, rtt)| Link { between, symmetric: false, rtt, cost: 1.0 }).collect();
        let topology = Topology { name: String::new(), regions: Vec::new(), links, failover: BTreeMap::new(), hash: 0 };
        let mut policy = EffectivePolicy::default();
        (policy.locality.failback, policy.outlier_detection) = (settings.failback, settings.outlier_detection);
        let target = &mut policy.locality.target_utilization_percent;
        *target = settings.target_utilization_percent.unwrap_or(*target);
        let sources = Vec::from_iter(plans.iter().map(|&(ref plan, silent, mixed)| Source { plan, silent, mixed }));
        let context = Context::new(&topology, &policy, &sources, &destinations);
        let context = Context { modes: settings.modes, zones: settings.zones.as_ref(), ..context };
        let replayed = estimator.step(&context, frame.now).transitions;
        if !(replayed.is_empty() && frame.transitions.is_empty()) {
            decisions.push(Decision { at: frame.now.saturating_sub(start), recorded: frame.transitions, replayed });
        }
    }
    Ok(decisions)
}
