//! Keeps a migration from writing to another team's topic of the same name.

use zms_core::{
    migration::{BrokerQuery, BrokerResponse, Cause, Check, CopyFacts, Owner, WriteState},
    zmsctl,
};

use super::context::Context;
use crate::migration::{options::PreflightScope, text::first_few};

pub(in crate::migration) const NAME: &str = "target-owner";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, target, .. } = *context;
    if context.topic_on(target).is_none() {
        return Vec::new();
    }
    let remedy = format!(
        "choose another cluster; if that topic is this one: {}",
        zmsctl!("topic set {} --adopt {}", topic, target)
    );
    match signs_of_other_use(context).await {
        Ok(None) => Vec::new(),
        Ok(Some(signs)) => {
            let detail =
                format!("a topic of this name on {target} has {signs}, and nothing shows that it is ours");
            vec![Check::block(NAME, detail, remedy).because(Cause::ForeignTarget)]
        }
        Err(reason) => {
            let detail = format!("cannot tell whose topic of this name is on {target}: {reason}");
            let remedy = "fix the cause, and run the command again";
            // The standby was checked when it was set, so a failed request must not prevent a failover.
            let verdict = if is_for_standby(context) { Check::warn } else { Check::block };
            vec![verdict(NAME, detail, remedy).because(Cause::FailedRead(target.clone()))]
        }
    }
}

/// Reads the groups only if the other facts leave the answer open.
async fn signs_of_other_use(context: &Context<'_>) -> Result<Option<String>, String> {
    let Context { topic, target, state, .. } = *context;
    let record = state.migration().cloned().unwrap_or_default();
    let history = state.history.content().map(|stored| &stored.value);
    let writes = context.ask(BrokerQuery::writes(target)).await;
    let mut facts = CopyFacts {
        has_fence: matches!(writes, BrokerResponse::Writes(WriteState::Closed | WriteState::Changing)),
        ..CopyFacts::default()
    };
    if record.adopted_id(target).is_some() {
        let id = context.inspect(target, |brokers, topic, timeout| brokers.topic_id(topic, timeout));
        facts.topic_id = id.await.map_err(|error| error.reason)?;
    }
    if record.owner(None, target, &facts) == Owner::Ours {
        return Ok(None);
    }
    facts.ends = context.ends(target).await?.iter().map(|ends| ends.high).collect();
    match record.owner(history, target, &facts) {
        Owner::Ours => return Ok(None),
        // A controller repeats this for every topic, and reading all groups would be too slow.
        Owner::Nobody if is_for_standby(context) => return Ok(None),
        Owner::Nobody | Owner::Other => {}
    }
    let scan = context.groups_on(target).await;
    if let Some(gap) = scan.unknown.iter().find(|it| it.is_unread()) {
        return Err(gap.detail.clone());
    }
    let (own, others): (Vec<_>, Vec<_>) =
        scan.groups.iter().partition(|(name, _)| state.groups.keys().any(|group| group.as_str() == *name));
    let readers = others.iter().filter(|(_, group)| !group.members_on(topic.as_str()).is_empty());
    let readers = first_few(readers.map(|(name, _)| name));
    facts.has_own_offsets = own.iter().any(|(_, group)| group.has_own_progress(topic.as_str()));
    facts.has_other_readers = !readers.is_empty();
    let signs =
        if facts.has_other_readers { format!("readers ({readers})") } else { "had records".to_owned() };
    Ok((record.owner(history, target, &facts) == Owner::Other).then_some(signs))
}

fn is_for_standby(context: &Context<'_>) -> bool {
    matches!(context.options.checks, PreflightScope::Readiness)
}
