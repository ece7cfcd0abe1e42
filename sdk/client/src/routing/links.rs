//! Follows the retry topic and the dead-letter topic that a group's entry names.

use tokio::sync::watch;
use zms_core::metadata::name::TopicName;

use super::entry::EntryStatus;

/// The topics in a group's entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LinkedTopics {
    pub(crate) retries: Option<TopicName>,
    pub(crate) dead_letters: Option<TopicName>,
}

/// Reads the [`LinkedTopics`] of a lease's entry. It does not extend the lease.
#[derive(Clone)]
pub(crate) struct LinkWatch(pub(super) watch::Receiver<EntryStatus>);

impl LinkWatch {
    pub(crate) fn current(&self) -> LinkedTopics {
        links_in(&self.0.borrow())
    }

    /// Waits until the topics differ from `known`. Returns `None` once the lease has ended.
    pub(crate) async fn changed_from(&mut self, known: &LinkedTopics) -> Option<LinkedTopics> {
        let status = self.0.wait_for(|status| links_in(status) != *known).await.ok()?;
        Some(links_in(&status))
    }
}

fn links_in(status: &EntryStatus) -> LinkedTopics {
    status.links.as_deref().cloned().unwrap_or_default()
}
