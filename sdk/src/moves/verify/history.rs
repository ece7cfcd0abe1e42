//! Reports records that a history copy has left on the source.

use zms_core::migration::{Answer, Check, Fact};

use super::Migration;

pub(super) const NAME: &str = "history";

/// Only warns, because no remedy changes the result. The run that ends the migration fails on the warning.
pub(super) async fn check(migration: &Migration<'_>) -> Option<Check> {
    let (copy, source) = (migration.record.history_copy()?, migration.source);
    let incomplete = |reason: String| {
        let remedy = format!(
            "keep the topic on {source} until the missing keys have been sent again or are not needed"
        );
        Some(Check::warn(NAME, format!("the copied history is incomplete: {reason}"), remedy))
    };
    if copy.is_abandoned {
        return incomplete(format!("the copy was abandoned before it had reached the end of {source}"));
    }
    let marks = &migration.world.marks.content()?.value;
    let mut late = Vec::new();
    for (partition, &to) in marks.final_to.iter().enumerate() {
        let from = marks.drain_to.get(partition).copied().unwrap_or(0);
        let range = Fact::Remainder { cluster: source.clone(), partition, from, to };
        if from < to
            && migration.shared.clusters.answer(migration.topic, range).await.1 != Answer::Remainder(false)
        {
            late.push(format!("partition {partition}, offsets {from} to {}", to - 1));
        }
    }
    if late.is_empty() {
        return Some(Check::pass(NAME, format!("the records of {source} were copied up to the cutover")));
    }
    incomplete(format!("records reached {source} after the cutover ({})", late.join("; ")))
}
