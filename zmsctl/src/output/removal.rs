//! Shows the copies that a command deletes.

use serde_json::{Value, json};
use zms_sdk::ClusterName;

use super::view::list;
use crate::{
    error::CommandError,
    ops::{
        problem::PROBLEM,
        removal::{
            copy::TopicCopy,
            retire::{Retired, Retirement},
        },
    },
    text::plural,
};

pub(crate) const COLUMNS: &[&str] = &["topic", "cluster", "partitions", "replicas", "records"];

pub(crate) fn copy_row(copy: &TopicCopy) -> Value {
    json!({
        "topic": copy.topic.as_str(),
        "cluster": copy.cluster().as_str(),
        "partitions": copy.logs.len(),
        "replicas": copy.replicas(),
        "records": copy.records(),
    })
}

pub(crate) fn retirement_row(retirement: &Retirement, cluster: &ClusterName) -> Value {
    let name = || json!({ "topic": retirement.topic.as_str(), "cluster": cluster.as_str() });
    retirement.copy.as_ref().map_or_else(name, copy_row)
}

/// The results of several retirements.
pub(crate) struct Report {
    pub(crate) text: String,
    pub(crate) value: Value,
    pub(crate) failure: Option<CommandError>,
}

impl Report {
    /// `total` is the number of copies that were to be retired.
    pub(crate) fn of(results: &[Retired], total: usize) -> Self {
        let row = |Retired { cluster, retirement, result }: &Retired| {
            let mut row = retirement_row(retirement, cluster);
            row["retired"] = result.is_ok().into();
            if let Err(problem) = result {
                row[PROBLEM] = problem.message.as_str().into();
            }
            row
        };
        let rows: Vec<_> = results.iter().map(row).collect();
        let retired = results.iter().filter(|it| it.result.is_ok()).count();
        let all = plural(total as u64, "topic");
        let text = format!("{}Retired {retired} of {all}.\n", list(&[COLUMNS, &["retired"]].concat(), &rows));
        let message = format!("{} of {all} could not be retired; see the table", total - retired);
        let code = results.iter().find_map(|it| it.result.as_ref().err()).map_or(1, |problem| problem.code);
        let failure = (retired < total).then_some(CommandError::WithCode { message, code });
        Self { text, value: rows.into(), failure }
    }
}
