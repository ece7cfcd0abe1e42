//! Deletes copies of a topic on their brokers.
//!
//! A command takes the facts from the [inventory](super::inventory), shows what it would destroy, and asks
//! for a confirmation. It then reads the facts again, and acts only while a lock keeps migrations away.

pub(crate) mod delete;
mod lock;
pub(crate) mod retire;

use zms_core::zmsctl;
use zms_sdk_operator::migration::{Check, CheckStatus};

use super::{inventory::TopicCopy, problem::Problem};
use crate::ops::migration::remedy;
use crate::text::first_few;

const AUTO_CREATION: &str = "auto-creation";
const DISABLE_AUTO_CREATION: &str = "turn off auto.create.topics.enable (autoCreateTopicEnable on RocketMQ)";

/// Returns the first check that forbids a deletion. Unlike in a migration, an unknown fact does.
pub(crate) fn obstacle(checks: &[Check]) -> Option<&Check> {
    checks.iter().find(|check| matches!(check.status, CheckStatus::Block | CheckStatus::Unknown))
}

/// Returns a check's finding and remedy as one line.
pub(crate) fn reason(check: &Check) -> String {
    format!("{}; do: {}", check.detail, remedy::of(check))
}

fn unknown(name: &'static str, problem: &Problem) -> Check {
    Check::unknown(name, problem.to_string(), "fix the cause, and run the command again")
}

/// Returns a check unless the brokers would delete this copy and nothing else.
async fn check_deletable(copy: &TopicCopy) -> Option<Check> {
    const NAME: &str = "deletion";
    if copy.cluster.forbids_deletion().await {
        let detail = format!("the brokers of {} delete no topics", copy.cluster.name());
        return Some(Check::block(NAME, detail, "turn on delete.topic.enable"));
    }
    let topic = copy.topic.name.clone();
    match copy.cluster.brokers.is_internal(&topic).await {
        Ok(false) => {}
        Ok(true) => {
            let detail = format!("the brokers of {} use {topic} themselves", copy.cluster.name());
            return Some(Check::block(
                NAME,
                detail,
                format!("remove only its entry: {}", zmsctl!("topic remove {}", topic)),
            ));
        }
        Err(problem) => return Some(unknown(NAME, &problem)),
    }
    let shared = copy.cluster.brokers.request("cannot read the topic's route", move |it| {
        it.topic_admin()?.shared_with(&topic, it.timeout)
    });
    match shared.await {
        Ok(reason) => Some(Check::block(NAME, reason?, "delete it with `mqadmin deleteTopic -c CLUSTER`")),
        Err(problem) => Some(unknown(NAME, &problem)),
    }
}

/// Returns a check unless no group has a member on the copy.
async fn check_consumers(name: &'static str, copy: &TopicCopy) -> Option<Check> {
    match copy.consumers().await {
        Ok(groups) if groups.is_empty() => None,
        Ok(groups) => {
            let detail =
                format!("groups still consume the topic on {}: {}", copy.cluster.name(), first_few(&groups));
            Some(Check::block(name, detail, "stop their consumers"))
        }
        Err(problem) => Some(unknown(name, &problem)),
    }
}

/// Deletes a copy unless it has received records since it was read, and waits until it is gone.
async fn delete_copy(copy: &TopicCopy) -> Result<(), Problem> {
    let Some(now) = TopicCopy::read(&copy.topic, &copy.cluster).await? else { return Ok(()) };
    if now.ends() != copy.ends() {
        return Err(Problem::refused(format!(
            "a producer still writes to the topic on {}; stop it first",
            copy.cluster.name()
        )));
    }
    copy.cluster.brokers.delete(&copy.topic.name).await
}
