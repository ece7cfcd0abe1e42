//! Shows the copies that a command deletes.

use serde_json::{Value, json};

use super::view::list;
use crate::{
    error::CommandError,
    exit::Exit,
    ops::{
        inventory::{TopicCopy, loss::Loss},
        problem::PROBLEM,
        removal::retire::{Retired, Retirement},
    },
    text::plural,
};

pub(crate) const COLUMNS: &[&str] = &["topic", "cluster", "partitions", "replicas", "records"];

pub(crate) fn copy_row(copy: &TopicCopy, losses: &[Loss]) -> Value {
    json!({
        "topic": copy.topic.name.as_str(),
        "cluster": copy.cluster.name().as_str(),
        "partitions": copy.logs.len(),
        "replicas": copy.replicas(),
        "records": copy.records(),
        "losses": losses,
    })
}

pub(crate) fn retirement_row(retirement: &Retirement) -> Value {
    let Retirement { topic, cluster, copy, losses, letters, .. } = retirement;
    let Some(copy) = copy else { return json!({ "topic": topic.as_str(), "cluster": cluster.as_str() }) };
    let mut row = copy_row(copy, losses);
    row["movedLetters"] = letters.iter().map(|it| it.count).sum::<u64>().into();
    row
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
        let row = |Retired { retirement, result }: &Retired| {
            let mut row = retirement_row(retirement);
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
        let message = if results.len() < total {
            format!("interrupted after {retired} of {all}; run the command again for the others")
        } else {
            format!("{} of {all} could not be retired; see the table", total - retired)
        };
        let code = results
            .iter()
            .find_map(|it| it.result.as_ref().err())
            .map_or(Exit::Other, |problem| problem.code);
        let failure = (retired < total).then_some(CommandError::WithCode { message, code });
        Self { text, value: rows.into(), failure }
    }
}
