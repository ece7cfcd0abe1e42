//! The numbers of topics and clusters.

use std::{fmt, ops::Range};

use clap::Args;

/// The numbers of topics and clusters in one run.
#[derive(Args, Clone, Copy)]
pub(crate) struct Size {
    /// Topics that each instance knows.
    #[arg(long)]
    pub(super) topics: usize,
    /// How many of the topics it sends to.
    #[arg(long)]
    pub(super) busy: usize,
    /// Clusters that the topics are spread over.
    #[arg(long)]
    pub(super) clusters: usize,
}

impl Size {
    /// Returns each topic with the index of its cluster after `changes` switches.
    pub(super) fn placements(&self, changes: usize) -> Vec<(String, usize)> {
        (0..self.topics).map(|number| (topic(number), (number + changes) % self.clusters)).collect()
    }

    /// Returns the numbers of the busy topics. They are the last ones, which get no client at startup.
    pub(super) fn in_use(&self) -> Range<usize> {
        self.topics.saturating_sub(self.busy)..self.topics
    }

    /// Returns an instance's command line.
    pub(super) fn arguments(&self, registry: &str) -> Vec<String> {
        let Self { topics, busy, clusters } = self;
        let sizes =
            [format!("--topics={topics}"), format!("--busy={busy}"), format!("--clusters={clusters}")];
        ["instance".to_owned(), registry.to_owned()].into_iter().chain(sizes).collect()
    }
}

/// Returns a topic's name.
pub(super) fn topic(number: usize) -> String {
    format!("topic-{number}")
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} topics on {} clusters, {} of them sent to, by two instances of a service",
            self.topics, self.clusters, self.busy
        )
    }
}
