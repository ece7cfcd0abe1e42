//! Keeps a run from consuming the messages of services, and warns about the groups that receive its probes.

use tokio::sync::watch;
use zms_core::verify::read_stamp;
use zms_sdk_client::Delivery;
use zms_sdk_operator::admin::Admin;

use super::Probes;
use crate::{
    error::CommandError,
    text::{first_few, plural},
    time::now_ms,
};

/// The start of every run's name, which is part of each probe's payload.
const RUN_PREFIX: &str = "verify-";

/// Decides which messages a run may commit.
pub(crate) struct CommitGuard {
    allows_foreign: bool,
    /// The location of the first rejected message, as `cluster/partition@offset`.
    rejected: watch::Sender<Option<String>>,
}

impl CommitGuard {
    pub(crate) fn new(allows_foreign: bool) -> Self {
        Self { allows_foreign, rejected: watch::Sender::new(None) }
    }

    /// Returns whether the message may be committed. Probes that an earlier run left unread may be.
    pub(crate) fn admit(&self, delivery: &Delivery) -> bool {
        if self.allows_foreign || delivery.payload().is_some_and(is_probe) {
            return true;
        }
        let location = format!("{}/{}@{}", delivery.cluster(), delivery.partition(), delivery.offset());
        self.rejected.send_modify(|first| {
            first.get_or_insert(location);
        });
        false
    }

    /// Completes once a message has been rejected. Cancel safe.
    pub(crate) async fn rejected(&self) {
        // Fails only without a sender, and `self` is one.
        let _ = self.rejected.subscribe().wait_for(Option::is_some).await;
    }

    /// Fails if a message has been rejected. `sent` is the number of probes sent so far.
    pub(crate) fn check(&self, probes: &Probes, sent: u64) -> Result<(), CommandError> {
        let Some(location) = self.rejected.borrow().clone() else { return Ok(()) };
        let outcome = match sent {
            0 => "nothing was sent".to_owned(),
            _ => format!(
                "stopped after sending {}, some of which the group may still receive",
                plural(sent, "probe")
            ),
        };
        Err(CommandError::Refused(format!(
            "group {} has an unread message at {location} that verify did not send, and it stays unread; {outcome}. Use a \
             dedicated topic and group, or add --force to skip such messages for this group",
            probes.group
        )))
    }
}

/// Warns about the other registered groups of the topic.
pub(crate) async fn warn_of_other_groups(admin: &Admin, probes: &Probes, note: fn(&str)) {
    let topic = &probes.topic;
    let groups = match admin.groups().await {
        Ok(groups) => groups,
        Err(error) => {
            return note(&format!("warning: other groups of topic {topic} may receive the probes: {error}"));
        }
    };
    let others: Vec<&str> = groups
        .iter()
        .filter(|entry| matches!(&entry.meta, Ok(Some(meta)) if meta.topic_names().contains(topic)))
        .map(|entry| entry.name.as_str())
        .filter(|name| *name != probes.group.as_str())
        .collect();
    if !others.is_empty() {
        note(&format!(
            "warning: other groups of topic {topic} will receive the probes, and their handlers may fail on them: {}",
            first_few(&others)
        ));
    }
}

/// Returns a name that distinguishes this run's probes from those of other runs.
pub(crate) fn run_name() -> String {
    format!("{RUN_PREFIX}{}-{}", std::process::id(), now_ms())
}

fn is_probe(payload: &[u8]) -> bool {
    let numbers = read_stamp(payload).and_then(|(run, _)| run.strip_prefix(RUN_PREFIX)?.split_once('-'));
    numbers.is_some_and(|(process, time)| process.parse::<u32>().is_ok() && time.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use zms_core::verify::stamp;

    use super::*;

    #[test]
    fn only_payloads_of_verify_are_probes() {
        assert!(is_probe(stamp(&run_name(), 7).as_bytes()));
        assert!(is_probe(b"zms 0 verify-4711-1714564800000"));
        for payload in ["", "an order", "zms 0 billing", "zms 0 verify-e-mail"] {
            assert!(!is_probe(payload.as_bytes()), "{payload}");
        }
    }
}
