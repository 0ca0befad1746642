//! `portolan policy voters`: shows the Raft voters, and is the only command that sets them.

use clap::Args;
use portolan_federation::policy::{Answers, VotersChanged};
use portolan_server::admin::model;

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output, table};
use super::{Failure, output};

#[derive(Debug, Args)]
pub(super) struct Voters {
    /// Make the clusters with `voter: true` in the topology the voters, each with its current data directory
    #[arg(long)]
    as_topology: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

impl Voters {
    pub(super) fn run(self) -> Result<(), Failure> {
        let path = "/api/v1/voters";
        let answer = if self.as_topology {
            self.at.post(path, Parameters::default(), "")?
        } else {
            self.at.get(path, Parameters::default())?
        };
        output::print(&match self.output.format {
            Format::Json => format::json(&answer),
            Format::Yaml => format::yaml(&answer)?,
            Format::Table | Format::Wide if self.as_topology => changed(&serde_json::from_value(answer)?),
            Format::Table | Format::Wide => shown(&serde_json::from_value(answer)?),
        });
        Ok(())
    }
}

fn shown(voters: &model::Voters) -> String {
    let votes = voters.voters.iter().map(|voter| {
        let answers = match voter.answers {
            Answers::Yes => "yes",
            Answers::No => "no",
            Answers::WithAnotherSeat => "no, data directory lost",
        };
        let marked = voters.marked.iter().any(|cluster| cluster.as_str() == voter.cluster);
        Vec::from([voter.cluster.as_str(), "yes", answers, if marked { "yes" } else { "no" }].map(str::to_owned))
    });
    let others = voters.marked.iter().filter(|cluster| voters.voters.iter().all(|it| it.cluster != cluster.as_str()));
    let others = others.map(|cluster| Vec::from([cluster.as_str(), "no", "–", "yes"].map(str::to_owned)));
    let rows: Vec<_> = votes.chain(others).collect();
    let mut text = table(&["CLUSTER", "VOTER", "REACHABLE", "MARKED"], &rows);
    text.extend(voters.trouble.iter().map(|trouble| format!("! {trouble}\n")));
    text
}

fn changed(VotersChanged { added, removed }: &VotersChanged) -> String {
    let votes = added.iter().map(|cluster| match removed.contains(cluster) {
        true => format!("{cluster} is a voter again, with its new data directory\n"),
        false => format!("{cluster} is now a voter\n"),
    });
    let gone = removed.difference(added).map(|cluster| format!("{cluster} is no longer a voter\n"));
    let text: String = votes.chain(gone).collect();
    if text.is_empty() { "unchanged: the voters already match the topology\n".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn voters_as_a_table() {
        let answer = json!({
            "voters": [{"cluster": "euw1", "answers": "yes"}, {"cluster": "use1", "answers": "withAnotherSeat"}],
            "marked": ["use1", "usw2"],
            "trouble": "the topology marks others",
        });
        assert_eq!(
            shown(&serde_json::from_value(answer).unwrap()),
            "\
CLUSTER  VOTER  REACHABLE                MARKED
euw1     yes    yes                      no
use1     yes    no, data directory lost  yes
usw2     no     –                        yes
! the topology marks others
"
        );
    }

    #[test]
    fn what_a_change_of_the_voters_came_to() {
        let of = |added: &[&str], removed: &[&str]| {
            let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            changed(&VotersChanged { added: names(added), removed: names(removed) })
        };
        assert_eq!(
            of(&["use1", "usw2"], &["euw1", "use1"]),
            "use1 is a voter again, with its new data directory\nusw2 is now a voter\neuw1 is no longer a voter\n"
        );
        assert_eq!(of(&[], &[]), "unchanged: the voters already match the topology\n");
    }
}
