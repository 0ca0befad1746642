//! The 99th percentile by fleet size, as an SVG file with one panel for each kind of fleet.

use std::fmt::Write as _;

use super::{OBJECTIVE_MS, SIZES, Series, Speeds, Strategy};
use crate::clients::Kind;

/// The range of the latency axis in milliseconds. Higher values are drawn at the top.
const LOWEST: f64 = 300.0;
const HIGHEST: f64 = 900.0;
const PANEL: f64 = 450.0;

fn x(backends: usize) -> f64 {
    let (most, fewest) = (SIZES[0] as f64, SIZES[SIZES.len() - 1] as f64);
    65.0 + 360.0 * (backends as f64 / fewest).ln() / (most / fewest).ln()
}

fn y(milliseconds: f64) -> f64 {
    280.0 - 240.0 * ((milliseconds - LOWEST) / (HIGHEST - LOWEST)).clamp(0.0, 1.0)
}

/// One color per library, distinguishable for readers with color blindness. Portolan's picker has the solid lines.
fn style(strategy: Strategy) -> (&'static str, &'static str) {
    let color = match strategy.kind() {
        _ if strategy == Strategy::PerConnection => "#777777",
        Kind::GrpcGo => "#d55e00",
        Kind::GrpcJava => "#e69f00",
        Kind::GrpcJs => "#009e73",
        Kind::Grpcio => "#56b4e9",
        Kind::Envoy => "#cc79a7",
        Kind::Rust => "#0072b2",
    };
    let dashes = match strategy {
        _ if strategy == Strategy::RustDefault || strategy.stock().is_some() => "none",
        Strategy::GoRoundRobin | Strategy::NodeRoundRobin | Strategy::PythonRoundRobin => "2 3",
        _ => "7 3",
    };
    (color, dashes)
}

pub(super) fn draw(all: &[Series]) -> String {
    let mut svg = String::from(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 900 430' font-family='sans-serif' font-size='13' role='img'>\n\
         <title>p99 latency by number of backends</title><rect width='900' height='430' fill='white'/>\n",
    );
    // Writing to a String cannot fail.
    for (index, speeds) in Speeds::ALL.into_iter().enumerate() {
        let _ = writeln!(svg, "<g transform='translate({})' text-anchor='middle'>", PANEL * index as f64);
        let _ = writeln!(svg, "<text x='245' y='22' font-weight='bold'>p99 with {}</text>", speeds.name());
        for level in [LOWEST, 450.0, OBJECTIVE_MS, 750.0, HIGHEST] {
            let stroke = if level == OBJECTIVE_MS { "'black' stroke-dasharray='5'" } else { "'#ddd'" };
            let (y, more) = (y(level), if level == HIGHEST { "≥" } else { "" });
            let _ = writeln!(svg, "<path d='M65 {y}h360' stroke={stroke}/>");
            let _ = writeln!(svg, "<text x='60' y='{y}' dy='4' text-anchor='end'>{more}{level} ms</text>");
        }
        for size in SIZES {
            let _ = writeln!(svg, "<text x='{:.0}' y='298'>{size}</text>", x(size));
        }
        svg.push_str("<text x='245' y='316'>backends</text>\n");
        for series in all.iter().filter(|series| series.speeds == speeds) {
            let (color, dashes) = style(series.strategy);
            let points = series.points.iter().map(|point| format!("{:.0},{:.0}", x(point.backends), y(point.p99_ms)));
            let points = points.collect::<Vec<_>>();
            let dots: String = points.iter().flat_map(|point| ["M", point, "h0"]).collect();
            let _ = writeln!(
                svg,
                "<polyline points='{}' fill='none' stroke='{color}' stroke-width='2' stroke-dasharray='{dashes}'/>",
                points.join(" ")
            );
            let _ = writeln!(svg, "<path d='{dots}' stroke='{color}' stroke-width='6' stroke-linecap='round'/>");
        }
        svg.push_str("</g>\n");
    }
    for (index, strategy) in all.iter().filter(|it| it.speeds == Speeds::Equal).map(|it| it.strategy).enumerate() {
        let ((color, dashes), x, y) = (style(strategy), 40 + 230 * (index / 4), 345 + 22 * (index % 4));
        let _ = writeln!(svg, "<path d='M{x} {y}h24' stroke='{color}' stroke-width='3' stroke-dasharray='{dashes}'/>");
        let _ = writeln!(svg, "<text x='{x}' y='{y}' dx='30' dy='4'>{}</text>", strategy.name());
    }
    svg + "</svg>\n"
}
