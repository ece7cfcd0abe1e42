//! Moves that have ended.

use zms_core::{
    metadata::name::ClusterName,
    migration::{History, PastOutcome, Record},
};

/// A move that has ended, as [`Migrator::history`](super::Migrator::history) tells.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastMigration {
    /// Its id.
    pub id: String,
    /// How it ended.
    pub outcome: PastOutcome,
    /// When, in milliseconds since the Unix epoch by the clock of whoever ran it.
    pub ended_at_ms: u64,
    /// The cluster that the topic was on. Known of the last move, and of the last eight that moved the topic.
    pub from: Option<ClusterName>,
    /// The cluster that it was to go to; known as [`from`](Self::from).
    pub to: Option<ClusterName>,
}

/// Puts together what the record says of all moves and the history of some.
pub(super) fn moves(record: &Record, history: &History) -> Vec<PastMigration> {
    let clusters = |id: &str| {
        let past = history.moves.iter().find(|past| past.id == id).map(|past| (&past.from, &past.to));
        let last = || record.from.as_ref().zip(record.to.as_ref()).filter(|_| record.id == id);
        past.or_else(last)
    };
    let told = record.past.iter().map(|past| {
        let (from, to) = clusters(&past.id).unzip();
        PastMigration {
            id: past.id.clone(),
            outcome: past.outcome,
            ended_at_ms: past.ended_at_ms,
            from: from.cloned(),
            to: to.cloned(),
        }
    });
    told.collect()
}
