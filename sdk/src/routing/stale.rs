//! Reports clients that keep their last route because they cannot follow their entry.

use std::sync::Arc;

use zms_core::metadata::name::TopicName;

use super::{entry::Entry, router::Router, target::RouteTarget};

impl Entry {
    /// Returns the reason why the route in use is not the one that the registry describes.
    pub(super) fn stale_reason(&self) -> Option<String> {
        let progress = self.progress();
        let progress = progress.borrow();
        progress.route.as_ref().and(progress.refusal.as_ref()).map(ToString::to_string)
    }
}

impl Router {
    /// Returns the topics whose producers use a stale route, each with the reason.
    pub(crate) fn stale_topics(&self) -> Vec<(TopicName, String)> {
        let stale = |entry: &Arc<Entry>| match &entry.subject {
            RouteTarget::Topic { topic, .. } => entry.stale_reason().map(|reason| (topic.clone(), reason)),
            RouteTarget::Group { .. } | RouteTarget::Reader { .. } => None,
        };
        self.entries().iter().filter_map(stale).collect()
    }
}
