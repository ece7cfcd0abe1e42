//! Fits a table to the terminal's width. Names take precedence over latency columns, and numbers are never cut.

use ratatui::text::Span;
use serde_json::Value;

use crate::output::view::cell;

/// The columns that make room for names, in the order in which they are left out.
const OPTIONAL: [&str; 4] = ["maxMs", "p50Ms", "p99Ms", "source"];
/// The cluster's column is shortened to this width before names are.
const SHORT_CLUSTER: usize = 12;
/// Names keep this width, even if further columns have to be left out.
const SHORT_NAME: usize = 16;

#[derive(Debug)]
pub(super) struct Column<'a> {
    pub(super) field: &'a str,
    pub(super) width: usize,
}

/// Chooses the columns and their widths. `fields` starts with the name and the cluster; `sorted_by` is never left out.
pub(super) fn fit<'a>(
    fields: &[&'a str],
    rows: &[Value],
    sorted_by: &str,
    available: usize,
) -> Vec<Column<'a>> {
    let natural = |&field: &&'a str| {
        let widest = rows.iter().map(|row| width(&cell(&row[field]))).max().unwrap_or(0);
        // The heading has room for the sort arrow.
        Column { field, width: widest.max(field.len() + 1) }
    };
    let mut columns: Vec<_> = fields.iter().map(natural).collect();
    // One space separates two columns.
    let excess = |columns: &[Column<'_>]| {
        columns.iter().map(|column| column.width + 1).sum::<usize>().saturating_sub(available + 1)
    };
    for optional in OPTIONAL {
        if excess(&columns) > 0 && optional != sorted_by {
            columns.retain(|column| column.field != optional);
        }
    }
    for (index, least) in [(1, SHORT_CLUSTER), (0, SHORT_NAME)] {
        let spare = columns[index].width.saturating_sub(least).min(excess(&columns));
        columns[index].width -= spare;
    }
    while excess(&columns) > 0 && columns.len() > 1 {
        columns.pop();
    }
    columns
}

/// Shortens a text to `limit` cells with an ellipsis in the middle, because names often differ only at one end.
pub(super) fn shorten(text: String, limit: usize) -> String {
    if width(&text) <= limit {
        return text;
    }
    let boundaries = || text.char_indices().map(|(at, _)| at);
    let head =
        boundaries().map(|at| &text[..at]).take_while(|head| width(head) * 2 < limit).last().unwrap_or("");
    let tails = boundaries().rev().map(|at| &text[at..]);
    let tail = tails.take_while(|tail| width(head) + width(tail) < limit).last().unwrap_or("");
    format!("{head}…{tail}")
}

fn width(text: &str) -> usize {
    Span::raw(text).width()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::table::GROUP_COLUMNS, *};

    #[test]
    fn latency_columns_make_room_for_names() {
        let layout = |name: usize, sorted_by| {
            let rows = [json!({ "group": "g".repeat(name), "cluster": "a", "lag": 1_234_567_890 })];
            let columns = fit(GROUP_COLUMNS, &rows, sorted_by, 80);
            assert_eq!(columns.last().unwrap().width, 10, "the lag is complete");
            let latency = columns.iter().map(|column| column.field).filter(|field| field.ends_with("Ms"));
            (columns[0].width, latency.collect::<Vec<_>>())
        };
        assert_eq!(layout(10, "rate"), (10, vec!["p50Ms", "p99Ms"]));
        assert_eq!(layout(17, "rate"), (17, vec!["p99Ms"]));
        assert_eq!(layout(200, "rate"), (33, vec![]));
        assert_eq!(layout(200, "p99Ms"), (26, vec!["p99Ms"]));
    }

    #[test]
    fn a_shortened_name_is_marked_and_keeps_both_ends() {
        assert_eq!(shorten("billing".to_owned(), 7), "billing");
        assert_eq!(shorten("billing-service-17".to_owned(), 10), "bill…ce-17");
        assert_eq!(shorten("订单服务消费组".to_owned(), 9), "订单…费组");
    }
}
