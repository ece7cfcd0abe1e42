//! Divides the topics that have the same cluster and settings among clients.
//!
//! librdkafka searches a list for every topic in a metadata response, and a broker thread visits all of its partitions
//! whenever it wakes up. The cost of each topic therefore grows with the number of topics that its client has seen, and a
//! client never forgets one. A limit on that number keeps the cost per topic constant.

use std::{collections::HashSet, sync::Arc};

use zms_core::metadata::name::TopicName;

use super::lease::{CachedClient, ClientKey, MetadataRequests};

/// The clients of one [`ClientKey`].
#[derive(Default)]
pub(super) struct ClientGroup {
    /// Oldest first. A topic appears in at most one.
    assignments: Vec<Assignment>,
    metadata: Arc<MetadataRequests>,
}

struct Assignment {
    client: Arc<CachedClient>,
    /// Every topic that was ever assigned to the client, including those that have left it.
    topics: HashSet<TopicName>,
}

impl ClientGroup {
    /// Returns the client of a topic, and adds a client if all others have seen `limit` topics.
    ///
    /// A topic gets the same client for as long as that is cached. A new route with the same settings therefore needs no
    /// drain, and a migration cuts over to the client that it has prepared.
    pub(super) fn assign(&mut self, key: &ClientKey, topic: &TopicName, limit: usize) -> &Arc<CachedClient> {
        let known = self.assignments.iter().position(|it| it.topics.contains(topic));
        let index = known.or_else(|| self.assignments.iter().position(|it| it.topics.len() < limit));
        let index = index.unwrap_or_else(|| {
            let client = CachedClient::new(key.clone(), self.metadata.clone());
            self.assignments.push(Assignment { client, topics: HashSet::new() });
            self.assignments.len() - 1
        });
        let assignment = &mut self.assignments[index];
        assignment.topics.insert(topic.clone());
        &assignment.client
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = &Arc<CachedClient>> {
        self.assignments.iter().map(|it| &it.client)
    }

    /// Removes the matching clients. Their topics are assigned again when they next need a client.
    pub(super) fn remove_where(&mut self, matches: impl Fn(&CachedClient) -> bool) -> Vec<Arc<CachedClient>> {
        self.assignments.extract_if(.., |it| matches(&it.client)).map(|it| it.client).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.assignments.is_empty()
    }
}
