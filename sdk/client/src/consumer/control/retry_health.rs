//! Describes the reader of the retry topic as a part of its subscription's health.

use super::{context::SubscriptionContext, inspect};
use crate::consumer::status::health::{Cause, Health, PersistentFailureKind};

/// Returns the reader's health, which at worst degrades a running subscription. A member is ready as long as
/// it handles new messages.
pub(crate) fn health(reader: &SubscriptionContext) -> Health {
    let group = &reader.group;
    let mut reasons = reader.retries.as_ref().map_or_default(|store| store.problems());
    let mut causes = match inspect::health(reader) {
        stopped @ Health::Stopped { .. } => return stopped,
        Health::Healthy => Vec::new(),
        Health::Degraded { causes } => causes,
        Health::Starting { causes } => {
            reasons
                .push(format!("the member has not joined the group {group} yet, and runs no stored retry"));
            causes
        }
        // The fault may hold the application's error, and this cause is published.
        Health::Failed { failure } if failure.kind == PersistentFailureKind::Ended => {
            reasons.push(format!("the reader of the group {group} has ended"));
            Vec::new()
        }
        Health::Failed { failure } => {
            let cluster = failure.cluster;
            reasons.push(format!("the group {group} cannot read on cluster {cluster}: {}", failure.reason));
            Vec::new()
        }
    };
    // An operator would take these numbers for partitions of the group's own topic.
    for cause in &mut causes {
        let (problem, partitions) = match cause {
            Cause::Blocked { partitions } => ("a retry is blocked".to_owned(), partitions),
            Cause::StuckHandler { partitions, .. } => {
                ("the handler is stuck on a retry".to_owned(), partitions)
            }
            Cause::NoProgress { partitions, reason, .. } => {
                (format!("no progress, because {reason},"), partitions)
            }
            _ => continue,
        };
        reasons.extend(
            partitions.drain(..).map(|it| format!("{problem} in partition {it} of the group {group}")),
        );
    }
    causes.extend(reasons.into_iter().map(|reason| Cause::RetryTopic { reason }));
    if causes.is_empty() { Health::Healthy } else { Health::Degraded { causes } }
}
