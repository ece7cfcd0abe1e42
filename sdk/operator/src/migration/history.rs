//! The history of a topic's migrations.

use zms_core::{
    metadata::name::ClusterName,
    migration::{History, PastOutcome, Record},
};

/// A finished migration, returned by [`Migrator::history`](super::Migrator::history).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastMigration {
    /// The migration id.
    pub id: String,
    /// The outcome.
    pub outcome: PastOutcome,
    /// The end time in milliseconds since the Unix epoch, by the coordinator's clock.
    pub ended_at_ms: u64,
    /// The source. Known for the latest migration and for the completed ones that the registry remembers.
    pub from: Option<ClusterName>,
    /// The target. Known whenever [`from`](Self::from) is.
    pub to: Option<ClusterName>,
}

/// Joins the outcomes in the record with the clusters in the history.
pub(super) fn past_migrations(record: &Record, history: &History) -> Vec<PastMigration> {
    let clusters = |id: &str| {
        let past = history.moves.iter().find(|past| past.id == id).map(|past| (&past.from, &past.to));
        let last = || record.from.as_ref().zip(record.to.as_ref()).filter(|_| record.id == id);
        past.or_else(last)
    };
    let finished = record.topic.past.iter().map(|past| {
        let (from, to) = clusters(&past.id).unzip();
        PastMigration {
            id: past.id.clone(),
            outcome: past.outcome,
            ended_at_ms: past.ended_at_ms,
            from: from.cloned(),
            to: to.cloned(),
        }
    });
    finished.collect()
}
