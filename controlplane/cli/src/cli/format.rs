//! Output formats: tables, JSON and YAML.

use clap::{Args, ValueEnum};
use serde_json::Value;

use super::{Failure, output};

/// `-o`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Format {
    #[default]
    Table,
    /// A table with more columns
    Wide,
    Json,
    Yaml,
}

#[derive(Debug, Args)]
pub(super) struct Output {
    /// The output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) format: Format,
}

/// `rows` under `header`, each column as wide as its widest cell.
pub(super) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| output::inline(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain(header.get(column).map(|name| name.chars().count())).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells.zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let mut text = line(&mut header.iter().copied());
    for row in &rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

/// As JSON.
pub(super) fn json(value: &Value) -> String {
    format!("{value:#}\n")
}

/// Serializes YAML that kubectl can parse. It rejects a block scalar that begins with a tab, so such text is quoted.
pub(super) fn to_yaml(value: &Value) -> anyhow::Result<String> {
    let text = serde_saphyr::to_string(value)?;
    if !text.contains('\t') {
        return Ok(text);
    }
    Ok(serde_saphyr::to_string_with_options(value, serde_saphyr::ser_options! { prefer_block_scalars: false })?)
}

/// As YAML.
pub(super) fn yaml(value: &Value) -> Result<String, Failure> {
    let text = to_yaml(value)?;
    // Control characters get escaped, which YAML allows only in double quotes. JSON is YAML that always has them.
    Ok(if output::lines(&text) == text { text } else { json(value) })
}
