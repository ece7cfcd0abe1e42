//! Reports records that a history copy has left on the source.

use zms_core::migration::{BrokerQuery, BrokerResponse, Check, Remedy, Risk};

use super::Migration;

pub(super) const NAME: &str = "history";

/// Only warns, because waiting cannot change the result. The caller decides whether the warning is a failure.
pub(super) async fn check(migration: &Migration<'_>) -> Option<Check> {
    let (copy, source) = (migration.record.history_copy?, migration.source);
    let incomplete = |reason: String| {
        let remedy = Remedy::KeepSource { source: source.clone(), then_accept: Risk::HistoryLoss };
        Some(Check::warn(NAME, format!("the copied history is incomplete: {reason}"), remedy))
    };
    if copy.is_abandoned {
        return incomplete(format!("the copy was abandoned before it had reached the end of {source}"));
    }
    let offsets = &migration.state.marks.content()?.value;
    // An unfenced source can grow after the migration, and `finish` can end it before the final offsets are stored.
    let ends = match migration.ask(BrokerQuery::ends(source)).await {
        BrokerResponse::Ends(ends) => ends.iter().map(|ends| ends.high).collect(),
        _ if offsets.final_to.is_empty() => {
            return incomplete(format!("{source} could not be checked for records after the cutover"));
        }
        _ => offsets.final_to.clone(),
    };
    let mut late = Vec::new();
    for (partition, &to) in ends.iter().enumerate() {
        let from = offsets.drain_to.get(partition).copied().unwrap_or(0);
        let range = BrokerQuery::Remainder { cluster: source.clone(), partition, from, to };
        if from < to && migration.ask(range).await != BrokerResponse::Remainder(false) {
            late.push(format!("partition {partition}, offsets {from} to {}", to - 1));
        }
    }
    if late.is_empty() {
        return Some(Check::pass(NAME, format!("the records of {source} were copied up to the cutover")));
    }
    incomplete(format!("records reached {source} after the cutover ({})", late.join("; ")))
}
