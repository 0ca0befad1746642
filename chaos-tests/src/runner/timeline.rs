//! Everything that the runner does after time 0, in order: the steps, and what follows from them. Does no I/O.

use std::time::Duration;

use crate::scenario::{Change, Experiment};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cue {
    Step(usize),
    /// A flapping fault starts or ends again.
    Flap {
        fault: usize,
        active: bool,
    },
    /// Kubernetes detects a fault and marks its backends unready.
    Notice(usize),
    /// A client that starts late starts its Envoy.
    Envoy(usize),
}

pub(super) fn cues(scenario: &Experiment) -> Vec<(Duration, Cue)> {
    let steps = &scenario.steps;
    let mut cues: Vec<_> = steps.iter().enumerate().map(|(index, step)| (step.at, Cue::Step(index))).collect();
    for (fault, step) in steps.iter().enumerate() {
        let Some(unready_after) = step.fault().map(|fault| fault.unready_after) else { continue };
        let heal = steps.iter().find(|step| matches!(&step.action, Change::Heal { faults } if faults.contains(&fault)));
        let end = heal.map_or(scenario.duration, |heal| heal.at);
        // The fault starts at the even indices, and ends at the odd ones.
        let mut changes = vec![step.at];
        for flap in steps {
            if let Change::Flap { fault: flapping, every } = flap.action
                && flapping == fault
            {
                let moments = std::iter::successors(Some(flap.at), |at| at.checked_add(every));
                changes.extend(moments.take_while(|at| *at < end));
            }
        }
        // The steps themselves make the first two changes.
        let flaps = changes.iter().enumerate().skip(2);
        cues.extend(flaps.map(|(index, at)| (*at, Cue::Flap { fault, active: index % 2 == 0 })));
        for period in changes.chunks(2) {
            let noticed = unready_after.map(|after| period[0].saturating_add(after));
            cues.extend(noticed.filter(|at| at < period.get(1).unwrap_or(&end)).map(|at| (at, Cue::Notice(fault))));
        }
    }
    cues.sort_by_key(|(at, _)| *at);
    cues
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::experiment;

    #[test]
    fn a_fault_flaps_until_it_is_healed_and_is_noticed_only_while_it_lasts() {
        let scenario = experiment(
            "steps: [{name: a, at: 1s, pause: {scope: $home, unreadyAfter: 3s}}, \
             {name: b, at: 5s, flap: {step: a, every: 4s}}, {name: c, at: 19s, heal: {}}]",
        );
        let cues: Vec<_> = cues(&scenario.unwrap()).into_iter().map(|(at, cue)| (at.as_secs(), cue)).collect();
        let flap = |active| Cue::Flap { fault: 0, active };
        let (step, notice) = (Cue::Step, Cue::Notice(0));
        let expected = [
            (1, step(0)),
            (4, notice),
            (5, step(1)),
            (9, flap(true)),
            (12, notice),
            (13, flap(false)),
            (17, flap(true)),
        ];
        assert_eq!(cues, [&expected[..], &[(19, step(2))]].concat());
    }
}
