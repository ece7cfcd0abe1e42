//! The modelled znodes: their bytes, versions and parsed content.

use std::{cell::RefCell, collections::HashMap, sync::Arc};

use bytes::Bytes;

use super::{
    shared::Shared,
    state::{State, group_name, topic_name},
};
use crate::{
    metadata::{GroupMeta, MetaError, TopicMeta, path},
    migration::{CutoverOffsets, GroupRecord, History, Record, Versioned},
};

pub(super) const RECORD: usize = 0;
pub(super) const MARKS: usize = 1;
pub(super) const PART: usize = 2;
pub(super) const HISTORY: usize = 3;
pub(super) const TOPIC: usize = 4;
pub(super) const GROUP: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) version: i32,
    data: Bytes,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Content {
    Empty,
    Record(Arc<Versioned<Record>>),
    Marks(Arc<Versioned<CutoverOffsets>>),
    Part(Arc<Versioned<GroupRecord>>),
    History(Arc<Versioned<History>>),
    Topic(Arc<Versioned<TopicMeta>>),
    Group(Arc<Versioned<GroupMeta>>),
}

impl Content {
    fn read(node: usize, data: &[u8], version: i32) -> Self {
        fn read<T>(parsed: Result<Option<T>, MetaError>, version: i32) -> Arc<Versioned<T>> {
            Arc::new(Versioned::new(parsed.expect("readable").expect("not empty"), version))
        }
        match node {
            _ if data.is_empty() => Self::Empty,
            RECORD => Self::Record(read(Record::parse("/", data), version)),
            MARKS => Self::Marks(read(CutoverOffsets::parse("/", data), version)),
            PART => Self::Part(read(GroupRecord::parse("/", data), version)),
            HISTORY => Self::History(read(History::parse("/", data), version)),
            TOPIC => Self::Topic(read(TopicMeta::parse("/", data), version)),
            _ => Self::Group(read(GroupMeta::parse("/", data), version)),
        }
    }
}

pub(super) fn node_of(path: &str) -> usize {
    thread_local!(static PATHS: [String; 6] = {
        let (topic, group) = (topic_name(), group_name());
        [
            path::migration(&topic),
            path::migration_offsets(&topic),
            path::migration_group(&topic, &group),
            path::migration_history(&topic),
            path::topic(&topic),
            path::group(&group),
        ]
    });
    PATHS.with(|paths| paths.iter().position(|known| known == path)).expect("a write of an unknown node")
}

macro_rules! reads {
    ($name:ident, $type:ty, $index:expr, $content:path) => {
        pub(super) fn $name(&self) -> Option<Arc<Versioned<$type>>> {
            match &self.nodes[$index].as_ref()?.content {
                $content(content) => Some(content.clone()),
                _ => None,
            }
        }
    };
}

impl State {
    reads!(record, Record, RECORD, Content::Record);
    reads!(marks, CutoverOffsets, MARKS, Content::Marks);
    reads!(part, GroupRecord, PART, Content::Part);
    reads!(history, History, HISTORY, Content::History);
    reads!(topic_node, TopicMeta, TOPIC, Content::Topic);
    reads!(group_node, GroupMeta, GROUP, Content::Group);

    pub(super) fn version(&self, node: usize) -> Option<i32> {
        self.nodes[node].as_ref().map(|node| node.version)
    }

    /// Writes a znode. Many paths write the same data, so the parsed content is cached.
    pub(super) fn put(&mut self, node: usize, data: &Bytes, version: i32) {
        type Known = HashMap<(usize, i32, Bytes), Shared<Node>>;
        thread_local!(static KNOWN: RefCell<Known> = RefCell::default());
        let known = KNOWN.with_borrow_mut(|known| {
            let entry = known.entry((node, version, data.clone()));
            let read = || Node { version, data: data.clone(), content: Content::read(node, data, version) };
            entry.or_insert_with(|| Shared::new(read())).clone()
        });
        self.nodes[node] = Some(known);
    }
}
