//! The result of a command, rendered as a table or as JSON.

use comfy_table::{ContentArrangement, Table, presets};
use serde_json::{Map, Value};
use zms_sdk_operator::admin::Entry;

use crate::{context::Output, error::CommandError, ops::problem::PROBLEM, text::sanitize};

/// The result of a command.
#[derive(Debug)]
pub(crate) enum View {
    /// One object.
    One(Value),
    /// A list of objects with the columns to show.
    Many { columns: &'static [&'static str], rows: Vec<Value> },
    /// A result with separate JSON and text forms. A `failure` sets the exit code after the report is printed.
    Report { value: Value, text: String, failure: Option<CommandError> },
    /// The command has already streamed its output.
    Printed,
}

impl View {
    /// Lists registry entries, formatted by `json`. An unreadable entry gets a [`PROBLEM`] instead.
    pub(crate) fn entries<M>(
        columns: &'static [&'static str],
        entries: &[Entry<M>],
        json: impl Fn(&str, &M) -> Value,
    ) -> Self {
        let row = |entry: &Entry<M>| match &entry.meta {
            Ok(Some(meta)) => json(&entry.name, meta),
            Ok(None) => serde_json::json!({ "name": entry.name, PROBLEM: "the node is empty" }),
            Err(error) => serde_json::json!({ "name": entry.name, PROBLEM: error.to_string() }),
        };
        Self::Many { columns, rows: entries.iter().map(row).collect() }
    }

    pub(crate) fn removed(kind: &str, name: &str) -> Self {
        Self::One(serde_json::json!({ "removed": kind, "name": name }))
    }

    pub(crate) fn render(&self, output: Output) -> String {
        match (self, output) {
            (Self::Printed, _) => String::new(),
            (Self::Report { text, .. }, Output::Table) => text.clone(),
            (Self::One(value) | Self::Report { value, .. }, Output::Json) => format!("{value:#}\n"),
            (Self::Many { rows, .. }, Output::Json) => format!("{:#}\n", Value::Array(rows.clone())),
            (Self::One(value), Output::Table) => fields(value),
            (Self::Many { columns, rows }, Output::Table) => list(columns, rows),
        }
    }

    /// Returns the command's result once the view is printed. A list with unreadable entries is an error.
    pub(crate) fn outcome(self) -> Result<(), CommandError> {
        let rows = match self {
            Self::One(_) | Self::Printed => return Ok(()),
            Self::Report { failure, .. } => return failure.map_or(Ok(()), Err),
            Self::Many { rows, .. } => rows,
        };
        match rows.iter().filter(|row| row.get(PROBLEM).is_some()).count() {
            0 => Ok(()),
            problems => Err(CommandError::Unreadable(problems)),
        }
    }
}

/// Like [`table`], with a [`PROBLEM`] column if any row has one.
pub(crate) fn list(columns: &[&str], rows: &[Value]) -> String {
    let has_problems = rows.iter().any(|row| row.get(PROBLEM).is_some());
    let columns: Vec<&str> = columns.iter().copied().chain(has_problems.then_some(PROBLEM)).collect();
    table(&columns, rows)
}

/// Renders the given columns of each object as a table row.
pub(crate) fn table(columns: &[&str], rows: &[Value]) -> String {
    let mut table = plain_table();
    table.set_header(columns.iter().map(|column| column.to_uppercase()));
    for row in rows {
        table.add_row(columns.iter().map(|column| row.get(*column).map_or_else(String::new, cell)));
    }
    flush_left(&mut table);
    format!("{}\n", table.trim_fmt())
}

/// Renders an object with one line per field.
pub(crate) fn fields(value: &Value) -> String {
    let mut table = plain_table();
    for (name, value) in value.as_object().unwrap_or(&Map::new()) {
        table.add_row([name.clone(), cell(value)]);
    }
    flush_left(&mut table);
    format!("{}\n", table.trim_fmt())
}

fn plain_table() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table
}

fn flush_left(table: &mut Table) {
    if let Some(first) = table.column_mut(0) {
        first.set_padding((0, 1));
    }
}

/// Renders a value as a table cell.
pub(crate) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => sanitize(text),
        Value::Array(values) if values.is_empty() => "-".to_owned(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) if fields.is_empty() => "-".to_owned(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| format!("{}={}", sanitize(name), cell(value)))
            .collect::<Vec<_>>()
            .join(" "),
        other => other.to_string(),
    }
}
