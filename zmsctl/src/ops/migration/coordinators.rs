//! Says who runs a migration. The status, `doctor`, the page and the metrics all ask here.

use serde::Serialize;
use zms_sdk_client::{TopicName, registry::port::SharedRegistry};
use zms_sdk_operator::{
    admin::AdminError,
    migration::presence::{Presence, Presences, Subject},
};

use crate::text::sanitize;

/// The processes that run one migration or drain.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(transparent)]
pub(crate) struct Coordinators(pub(crate) Vec<Presence>);

impl Coordinators {
    pub(crate) async fn read(registry: &SharedRegistry, topic: &TopicName) -> Result<Self, AdminError> {
        let subject = Subject::Migration(topic);
        Ok(Self::of(&Presences::read(registry, Some(subject)).await?, subject))
    }

    pub(crate) fn of(all: &Presences, subject: Subject<'_>) -> Self {
        Self(all.of(subject).to_vec())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first user and host, for a table.
    pub(crate) fn brief(&self) -> String {
        let Some(Presence { user, host, .. }) = self.0.first() else { return "none".to_owned() };
        format!("{}@{}", user.as_deref().unwrap_or("?"), host.as_deref().unwrap_or("?"))
    }

    /// Names each process with its command, or says that there is none.
    pub(crate) fn describe(&self) -> String {
        if self.is_empty() {
            return "no coordinator is running it".to_owned();
        }
        let all: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        sanitize(&format!("run by {}", all.join(", and by ")))
    }
}
