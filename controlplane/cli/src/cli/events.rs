//! `portolan events`: prints the history of traffic shifts and their causes, and follows it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use portolan_server::admin::words::age;
use portolan_server::events::model::{Event, Events, Move, kind};
use portolan_topology::duration::DurationText;
use serde_json::Value;

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::{Failure, output};

const PATH: &str = "/api/v1/events";
/// How long the control plane may hold a request for new events.
const WAIT: &str = "20s";
/// The pause after a failed request.
const RETRY: Duration = Duration::from_secs(1);
/// The maximum number of services and moves shown per event without `-o wide`.
const SHOWN: usize = 3;
const HEADER: &str = "TIME (UTC)           KIND      EVENT\n";

#[derive(Debug, Args)]
pub(super) struct EventsOf {
    /// Show only the events of this service, such as checkout.shop, and those that concern all services
    #[arg(value_parser = super::read::service)]
    service: Option<String>,
    /// Show only the events of this last period, such as 10m or 24h
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    since: Option<DurationText>,
    /// Show at most this many of the newest events
    #[arg(long, value_name = "N", default_value_t = 1000)]
    limit: usize,
    /// Keep printing new events; with -o json, one per line. An event that lasts is printed again when it has ended
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    at: At,
    #[command(flatten)]
    output: Output,
}

impl EventsOf {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let parameters = self.parameters().with("since", self.since).with("limit", Some(self.limit));
        let answer = self.at.get(PATH, parameters)?;
        let page = self.parse(&answer)?;
        if page.truncated {
            let _ = output::prompt("older events are not shown; raise --limit to see them\n");
        }
        if self.follow {
            return self.follow(page);
        }
        output::print(&match self.output.format {
            Format::Json => format::json(&answer),
            Format::Yaml => format::yaml(&answer)?,
            _ if page.events.is_empty() => "no events\n".to_owned(),
            format => page.events.iter().fold(HEADER.to_owned(), |text, it| text + &rows(it, format == Format::Wide)),
        });
        Ok(())
    }

    fn parameters(&self) -> Parameters {
        Parameters::default().with("service", self.service.as_ref())
    }

    fn parse(&self, answer: &Value) -> anyhow::Result<Events> {
        let unexpected = || format!("{}: this version of portolan cannot parse the response", self.at);
        serde_json::from_value(answer.clone()).with_context(unexpected)
    }

    /// Runs until standard output is closed.
    fn follow(&self, mut page: Events) -> Result<(), Failure> {
        let timer = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        if matches!(self.output.format, Format::Table | Format::Wide) {
            output::print(HEADER);
        }
        let (mut printed, mut failing) = (Printed::default(), false);
        loop {
            for event in std::mem::take(&mut page.events).into_iter().filter(|event| printed.is_due(event)) {
                let text = match self.output.format {
                    Format::Json => serde_json::to_string(&event)?,
                    Format::Yaml => format!("---\n{}", format::yaml(&serde_json::to_value(&event)?)?),
                    format => rows(&event, format == Format::Wide),
                };
                if output::try_print(&text).is_err() {
                    return Ok(());
                }
            }
            let next = self.parameters().with("after", Some(page.cursor)).with("limit", Some(u32::MAX));
            match self.at.get(PATH, next.with("wait", Some(WAIT))) {
                Ok(answer) => (page, failing) = (self.parse(&answer)?, false),
                Err(error) => {
                    if !std::mem::replace(&mut failing, true) {
                        output::error(&format!("{error:#}; retrying"));
                    }
                    timer.block_on(async { tokio::time::sleep(RETRY).await });
                }
            }
        }
    }
}

/// The ongoing events that `--follow` has printed, by ID.
#[derive(Default)]
struct Printed(BTreeMap<u64, Event>);

impl Printed {
    /// An event is printed when it appears, and when it ends if it has changed by then.
    fn is_due(&mut self, event: &Event) -> bool {
        if !event.ongoing {
            let ended = self.0.remove(&event.id).map(|first| Event { ongoing: false, ..first });
            return ended.as_ref() != Some(event);
        }
        let is_new = !self.0.contains_key(&event.id);
        self.0.entry(event.id).or_insert_with(|| event.clone());
        is_new
    }
}

/// One line for the event, and one for each of its moves. Columns have fixed widths, so that `--follow` can add lines.
fn rows(event: &Event, wide: bool) -> String {
    let shown = if wide { usize::MAX } else { SHOWN };
    let mut text = event.message.clone();
    if event.kind == kind::SHIFT {
        let names: Vec<_> = event.services.iter().take(shown).map(ToString::to_string).collect();
        let more = event.services.len() - names.len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let lasted = match u64::try_from(event.until.duration_since(event.at).as_millis()) {
            Ok(lasted @ 1000..) => format!(" (over {}{})", age(lasted), if event.ongoing { " so far" } else { "" }),
            _ => String::new(),
        };
        text = format!("{}{more}: {text}{lasted}", names.join(", "));
    }
    let mut lines = vec![format!("{}  {:<8}  {text}", event.at.strftime("%Y-%m-%d %H:%M:%S"), event.kind)];
    let indented = |line: String| format!("{:33}{line}", "");
    lines.extend(event.moves.iter().take(shown).map(|it| indented(movement(it, event.services.len()))));
    if event.moves.len() > shown {
        lines.push(indented(format!("and {} more; -o wide shows them", event.moves.len() - shown)));
    }
    lines.iter().map(|line| output::inline(line) + "\n").collect()
}

fn movement(Move { source, service_count, shares }: &Move, services: usize) -> String {
    let shares: Vec<_> = shares.iter().map(|it| format!("{} {}% → {}%", it.destination, it.before, it.after)).collect();
    let count =
        if *service_count < services { format!(" ({service_count} of {services} services)") } else { String::new() };
    format!("from {source}{count}: {}", shares.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shift() -> Event {
        let shares = json!([{"destination": "a/east", "before": 100, "after": 0}, {"destination": "w/west", "before": 0, "after": 100}]);
        let moves = [5, 2, 1, 1].map(|count| json!({"source": "a/east", "serviceCount": count, "shares": shares}));
        serde_json::from_value(json!({
            "id": 1, "at": "2026-03-02T03:12:04.5Z", "until": "2026-03-02T03:12:16.7Z", "ongoing": true, "kind": "shift",
            "message": "drained by zone-a", "services": ["a.shop", "b.shop", "c.shop", "d.shop", "e.shop"], "moves": moves,
        }))
        .unwrap()
    }

    #[test]
    fn a_shift_shows_its_cause_and_most_common_moves() {
        assert_eq!(
            format!("{HEADER}{}", rows(&shift(), false)),
            "\
TIME (UTC)           KIND      EVENT
2026-03-02 03:12:04  shift     a.shop, b.shop, c.shop and 2 more: drained by zone-a (over 12s so far)
                                 from a/east: a/east 100% → 0%, w/west 0% → 100%
                                 from a/east (2 of 5 services): a/east 100% → 0%, w/west 0% → 100%
                                 from a/east (1 of 5 services): a/east 100% → 0%, w/west 0% → 100%
                                 and 1 more; -o wide shows them
"
        );
        let wide = rows(&shift(), true);
        assert!(wide.contains("d.shop, e.shop: ") && !wide.contains("more"), "{wide}");
    }

    #[test]
    fn foreign_text_stays_on_its_line() {
        let event = Event { kind: "nack".into(), message: "a\n\u{1b}[2J".into(), moves: Vec::new(), ..shift() };
        assert_eq!(rows(&event, false), "2026-03-02 03:12:04  nack      a\\u000a\\u001b[2J\n");
    }

    #[test]
    fn following_prints_an_event_at_its_start_and_at_a_different_end() {
        let later = Event { until: "2026-03-02T03:13:00Z".parse().unwrap(), ..shift() };
        let ended = |event: &Event| Event { ongoing: false, ..event.clone() };
        let mut printed = Printed::default();
        assert_eq!([shift(), later.clone(), ended(&later)].map(|it| printed.is_due(&it)), [true, false, true]);
        assert_eq!([shift(), ended(&shift())].map(|it| printed.is_due(&it)), [true, false]);
        assert!(printed.0.is_empty());
    }
}
