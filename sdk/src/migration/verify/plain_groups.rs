//! Reports how far the groups that do not read the registry have followed.

use std::collections::BTreeMap;

use zms_core::migration::{Check, Risk};

use super::{Migration, consumers::NAME};
use crate::migration::{
    hand_over::{HandOver, State, upkeep},
    text::first_few,
};

/// Returns a check for each group, by its name.
pub(super) async fn checks(migration: &Migration<'_>) -> Result<BTreeMap<String, Check>, Check> {
    let Migration { shared, topic, record, .. } = *migration;
    let states = upkeep::after_end(shared, topic, record).await.states().await.map_err(|error| {
        let detail = format!("the plain groups cannot be read: {error}");
        Check::block(NAME, detail, format!("zmsctl migrate status {topic}"))
    })?;
    Ok(states.into_iter().map(|it| (it.group.clone(), check(&it, migration.is_forced()))).collect())
}

fn check(status: &HandOver, is_forced: bool) -> Check {
    let remedy = status.remedy.clone().unwrap_or_default();
    let detail = match &status.members[..] {
        [] => status.to_string(),
        members => format!("{status}; it still has members on {}: {}", status.cluster, first_few(members)),
    };
    match status.state {
        State::Moved => Check::pass(NAME, detail),
        // Nothing can bring back the records that have expired.
        State::Missed if !is_forced && status.restart.is_some() => {
            Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers)
        }
        _ if !is_forced && !status.members.is_empty() => {
            let risk =
                if status.state == State::Unknown { Risk::StrandedConsumers } else { Risk::ConsumerRestarts };
            Check::block(NAME, detail, remedy).unless_accepted(risk)
        }
        State::Unknown => Check::unknown(NAME, detail, remedy),
        State::ReadingSource | State::Ready | State::Missed => Check::warn(NAME, detail, remedy),
    }
}
