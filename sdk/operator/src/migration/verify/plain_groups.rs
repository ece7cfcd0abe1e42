//! Reports how far the groups that do not read the registry have followed.

use std::collections::BTreeMap;

use zms_core::{
    migration::{
        Check, Risk,
        hand_over::{PlainGroup, Progress, Uncertainty},
    },
    zmsctl,
};

use super::{Migration, consumers::NAME};
use crate::migration::{
    hand_over::{HandOver, Inquiry, State, Tracked},
    text::first_few,
};

/// Returns a check for each group, by its name.
pub(super) async fn checks(
    migration: &Migration<'_>,
    inquiry: &Inquiry<'_>,
) -> Result<BTreeMap<String, Check>, Check> {
    let unreadable = |error| {
        let detail = format!("the plain groups cannot be read: {error}");
        Check::block(NAME, detail, zmsctl!("migrate status {}", migration.topic).to_string())
    };
    let groups = inquiry.read().await.map_err(unreadable)?;
    let mut checks = BTreeMap::new();
    for status in inquiry.states_of(&groups).await.map_err(unreadable)? {
        let tracked = groups.iter().find(|it| it.group.name == status.group && status.steps.is_empty());
        let risk = match tracked.filter(|_| !migration.is_forced()) {
            Some(tracked) => risk(inquiry, tracked, &status).await,
            None => None,
        };
        checks.insert(status.group.clone(), check(&status, risk));
    }
    Ok(checks)
}

/// Returns the risk that an operator must have accepted, or the migration is not verified.
async fn risk(inquiry: &Inquiry<'_>, tracked: &Tracked, status: &HandOver) -> Option<Risk> {
    let has_members = !status.members.is_empty();
    let PlainGroup { current, never_commits, .. } = &tracked.group;
    let progress = match tracked.progress() {
        // The state names only the next step, and not what the group would find on the target.
        Progress::Reading(_) | Progress::Expired(_) if !current.has_start() && !never_commits => {
            Progress::Unknown(current.cluster.clone(), Uncertainty::NoStartOffsets)
        }
        progress => progress,
    };
    match progress {
        Progress::Moved => None,
        Progress::Unknown(_, Uncertainty::Unreadable(_)) => Some(Risk::Unchecked),
        // The plan has warned of the missing right, and a stopped group loses nothing until it starts.
        Progress::Unknown(cluster, Uncertainty::NoStartOffsets)
            if !has_members && inquiry.is_denied(&cluster, &status.group).await =>
        {
            None
        }
        Progress::Unknown(_, Uncertainty::NeverCommits) => has_members.then_some(Risk::ConsumerRestarts),
        Progress::Missed(..) | Progress::Unknown(..) => Some(Risk::StrandedConsumers),
        // The operator has accepted a wait for the restart, and not that the restart would be undone.
        _ if has_members && tracked.group.has_returned() => Some(Risk::StrandedConsumers),
        // Nothing can bring back the records that have expired, so they only cause a warning.
        Progress::Reading(_) | Progress::Ready(_) | Progress::Expired(_) => {
            has_members.then_some(Risk::ConsumerRestarts)
        }
    }
}

fn check(status: &HandOver, risk: Option<Risk>) -> Check {
    let remedy = status.remedy.clone().unwrap_or_default();
    let detail = match &status.members[..] {
        [] => status.to_string(),
        members => format!("{status}; it still has members on {}: {}", status.cluster, first_few(members)),
    };
    match (status.state, risk) {
        (State::Moved, _) => Check::pass(NAME, detail),
        (_, Some(Risk::Unchecked)) => Check::unread(NAME, detail, remedy),
        (_, Some(risk)) => Check::block(NAME, detail, remedy).unless_accepted(risk),
        (State::Unknown, None) => Check::unknown(NAME, detail, remedy),
        (State::ReadingSource | State::Ready | State::Missed, None) => Check::warn(NAME, detail, remedy),
    }
}
