//! A cache of which group consumes which topic, shared by all migrations in a process.
//!
//! Only a group's own entry names its topic. Reading every entry in every coordinator step would lengthen the
//! pause of producers in proportion to the number of groups. Entries are therefore cached until their watch
//! fires, and only the names are listed each time. The cache can lag by the latency of a watch event, which
//! is equivalent to the group having been created a moment later; the coordinator checks for late groups in
//! every phase. Callers read the entries of the topic's own groups themselves.

use zms_core::metadata::{
    GroupMeta,
    name::{GroupName, TopicName},
    path,
};
use zms_sdk_client::registry::port::{BoxFuture, Node, RegistryError, SharedRegistry};

use super::node_cache::{Cached, NodeCache};

/// The cached topics of every group in the registry.
pub(super) type Groups = NodeCache<Binding>;

/// The topics that a group's entry names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Binding {
    /// The group consumes these topics, and may name a dead-letter topic.
    To(GroupName, Vec<TopicName>, Option<TopicName>),
    /// The entry was created but not yet filled.
    Empty,
    /// The entry cannot be parsed.
    Unreadable {
        path: String,
        reason: String,
        /// The topics that could still be extracted, or `None` if it may be any topic.
        topics: Option<Vec<String>>,
    },
}

impl Cached for Binding {
    const PARENT: &'static str = path::GROUPS;

    fn load<'a>(
        _: &'a SharedRegistry,
        name: &'a str,
        path: &'a str,
        node: Node,
    ) -> BoxFuture<'a, Result<Self, RegistryError>> {
        let group = GroupName::new(name).map_err(|error| error.to_string());
        let meta = GroupMeta::parse_entry(path, &node.data).map_err(|error| error.to_string());
        Box::pin(std::future::ready(Ok(match group.and_then(|group| Ok((group, meta?))) {
            Ok((group, Some(meta))) => Self::To(group, meta.topic_names(), meta.dead_letter_topic),
            Ok((_, None)) => Self::Empty,
            Err(reason) => Self::Unreadable {
                path: path.to_owned(),
                reason,
                topics: GroupMeta::topics(path, &node.data),
            },
        })))
    }
}
