//! `report.html`: one file without anything from outside, readable in light and dark.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use portolan_topology::names::RegionName;

use super::Run;
use super::json::{Report, Verdict};
use super::series::Series;
use super::svg::{Frame, escape, round_up};
use crate::measure::{Record, Window, Zones};
use crate::verdict::percents;

/// Colours are repeated after so many regions.
const COLOURS: usize = 8;

const STYLE: &str = include_str!("style.css");

/// The CSS class and the word for a verdict.
pub(super) fn verdict(passed: bool) -> (&'static str, &'static str) {
    if passed { ("pass", "PASS") } else { ("fail", "FAIL") }
}

/// A page up to its heading.
pub(super) fn head(title: &str, passed: bool) -> String {
    let (name, (class, verdict)) = (escape(title), verdict(passed));
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{verdict}: {name}</title>\n<style>\n{STYLE}</style></head><body><main>\n\
         <h1>{name} <span class=\"verdict {class}\">{verdict}</span></h1>\n"
    )
}

/// The page.
pub(super) fn page(report: &Report, run: Run<'_>) -> String {
    let Run { scenario, observed, details } = run;
    let mut page = head(&report.scenario, report.verdict == Verdict::Pass);
    let requests = &report.requests;
    let _ = writeln!(
        page,
        "<p>{} calls in {:.0} s, {} failed; {} were in flight to a killed backend. Portolan {}.</p>",
        requests.total,
        scenario.duration.as_secs_f64(),
        requests.failed,
        requests.in_flight_at_kill,
        escape(&report.portolan),
    );
    expectations(&mut page, report);
    steps(&mut page, report);
    let marks = scenario.steps.iter().zip(&observed.steps);
    let marks: Vec<_> = marks.map(|(step, time)| (time.began.as_secs_f64(), step.name.clone())).collect();
    utilization(&mut page, run, &marks);
    let kinds = scenario.kinds();
    for kind in &kinds {
        let suffix = if kinds.len() > 1 { format!(": {kind}") } else { String::new() };
        plots(&mut page, &details.record_of(*kind, &observed.record), scenario.duration, &suffix, &marks);
    }
    clients(&mut page, report);
    page.push_str("</main></body></html>\n");
    page
}

fn expectations(page: &mut String, report: &Report) {
    page.push_str("<h2>Expectations</h2>\n<table><tr><th></th><th>Name</th><th>Measured</th><th>Expected</th></tr>\n");
    for outcome in &report.expectations {
        let (class, sign) = if outcome.held { ("pass", "✓") } else { ("fail", "✗") };
        let _ = writeln!(
            page,
            "<tr><td class=\"{class}\">{sign}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            escape(&outcome.name),
            escape(&outcome.measured),
            escape(&outcome.wanted),
        );
    }
    page.push_str("</table>\n");
}

fn steps(page: &mut String, report: &Report) {
    if report.steps.is_empty() {
        return;
    }
    page.push_str(
        "<h2>Steps</h2>\n<table><tr><th>At</th><th>Name</th><th>Action</th><th>Failover time</th><th>Traffic \
         afterwards</th></tr>\n",
    );
    for step in &report.steps {
        let moved = step.moved_after_ms.map_or_else(|| "–".to_owned(), |ms| format!("{ms} ms"));
        let _ = writeln!(
            page,
            "<tr><td>{:.1} s</td><td>{}</td><td>{}</td><td>{moved}</td><td>{}</td></tr>",
            step.at,
            escape(&step.name),
            escape(&step.action),
            escape(&percents(&step.shares)),
        );
    }
    page.push_str("</table>\n");
}

/// A plot for each service with finite capacity.
fn utilization(page: &mut String, Run { scenario, observed, details }: Run<'_>, marks: &[(f64, String)]) {
    let width = (scenario.duration / 200).max(Duration::from_secs(1));
    for service in scenario.services.iter().map(|service| &service.id) {
        let Some(capacity) = scenario.capacity(service) else { continue };
        let zones = Zones::new(&observed.record, &details.arrivals, service, capacity.calls_per_second);
        let mut series: BTreeMap<_, Vec<Option<f64>>> = BTreeMap::new();
        let windows = (0..).map(|index| Window::new(width * index, width * (index + 1)));
        for window in windows.take_while(|window| window.until <= scenario.duration) {
            for (locality, fraction) in zones.during(window) {
                series.entry(locality).or_default().push(fraction.map(|fraction| fraction * 100.0));
            }
        }
        let top = round_up(series.values().flatten().flatten().copied().fold(100.0, f64::max));
        let title = format!("Calls that reach {service} in each zone, as a percentage of its capacity");
        let frame = Frame { title, height: 220.0, seconds: scenario.duration.as_secs_f64(), top, unit: "%", marks };
        page.push_str("<h2>Utilization</h2>\n<p class=\"legend\">");
        let mut lines = String::new();
        for (index, (locality, values)) in series.iter().enumerate() {
            let (class, name) = (format!("c{}", index % COLOURS), locality.to_string());
            let _ = write!(page, "<span><i class=\"{class}\"></i>{}</span> ", escape(&name));
            lines += &frame.line(width.as_secs_f64(), &class, &name, values);
        }
        page.push_str("</p>\n");
        figure(page, &frame.title, &frame.draw(&lines));
    }
}

/// The plots of one kind of client. `suffix` ends their headings.
fn plots(page: &mut String, record: &Record, duration: Duration, suffix: &str, marks: &[(f64, String)]) {
    let series = Series::new(record, duration);
    let window = series.window.as_secs_f64();
    let frame = |title: String, height: f64, top: f64, unit: &'static str| Frame {
        title,
        height,
        seconds: duration.as_secs_f64(),
        top,
        unit,
        marks,
    };
    let regions: Vec<RegionName> = {
        let to = record.backends.iter().map(|backend| &backend.locality.region);
        series.answered.keys().chain(to).cloned().collect::<BTreeSet<_>>().into_iter().collect()
    };
    let class = |region: &RegionName| {
        let place = regions.iter().position(|other| other == region).unwrap_or(0);
        format!("c{}", place % COLOURS)
    };

    let _ = write!(page, "<h2>Traffic by region{suffix}</h2>\n<p class=\"legend\">");
    for region in &regions {
        let _ = write!(page, "<span><i class=\"{}\"></i>{region}</span>", class(region));
    }
    page.push_str("</p>\n");
    for (from, by_region) in &series.answered {
        let title = format!("Successful calls from clients in {from}, by backend region");
        let frame = frame(title.clone(), 170.0, 100.0, "%");
        let totals: Vec<usize> =
            (0..series.calls.len()).map(|index| by_region.values().map(|values| values[index]).sum()).collect();
        let layers: Vec<_> = by_region
            .iter()
            .map(|(to, values)| {
                let percent = |(value, total): (&usize, &usize)| 100.0 * *value as f64 / (*total).max(1) as f64;
                (class(to), to.to_string(), values.iter().zip(&totals).map(percent).collect())
            })
            .collect();
        figure(page, &title, &frame.draw(&frame.stacked(window, &layers)));
    }

    let failed: Vec<f64> = series.failed.iter().map(|count| *count as f64).collect();
    let most = failed.iter().copied().fold(0.0, f64::max);
    let title = format!("Failed calls per {} ms", series.window.as_millis());
    let _ = writeln!(page, "<h2>Errors{suffix}</h2>");
    // An axis of whole calls.
    let frame_of_errors = frame(title.clone(), 130.0, round_up(most).max(4.0), "");
    figure(page, &title, &frame_of_errors.draw(&frame_of_errors.bars(window, "failed", &failed)));

    let millis = |values: &[Option<Duration>]| -> Vec<Option<f64>> {
        values.iter().map(|value| value.map(|latency| latency.as_secs_f64() * 1e3)).collect()
    };
    let (p50, p99) = (millis(&series.p50), millis(&series.p99));
    let highest = p99.iter().flatten().copied().fold(0.0, f64::max);
    let frame_of_latency = frame("Latency".to_owned(), 190.0, round_up(highest), " ms");
    let lines =
        frame_of_latency.line(window, "p50", "median", &p50) + &frame_of_latency.line(window, "p99", "p99", &p99);
    let _ = write!(page, "<h2>Latency{suffix}</h2>\n<p class=\"legend\"><span><i class=\"p50\"></i>median</span>");
    page.push_str("<span><i class=\"p99\"></i>99th percentile</span></p>\n");
    figure(page, "Latency of successful calls", &frame_of_latency.draw(&lines));
}

fn figure(page: &mut String, caption: &str, svg: &str) {
    let _ = writeln!(page, "<figure><figcaption>{}</figcaption>\n{svg}</figure>", escape(caption));
}

fn clients(page: &mut String, report: &Report) {
    page.push_str("<h2>Clients</h2>\n<table><tr><th>Zone</th><th>Client</th><th>Calls</th><th>Failed</th></tr>\n");
    for client in &report.clients {
        let _ = writeln!(
            page,
            "<tr><td>{}</td><td>{} {}</td><td>{}</td><td>{}</td></tr>",
            client.zone,
            escape(&client.language),
            escape(&client.version),
            client.calls,
            client.failed,
        );
    }
    page.push_str("</table>\n");
}
