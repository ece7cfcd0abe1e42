//! The stored state of a partition increase.
//!
//! An increase is a migration record whose source and target are the same cluster. It passes through `prepare`, `fence`
//! and `cut`, and then restores the record that it replaced. Only its [`Barrier`] remains, in a field that every version
//! preserves.

use std::time::Duration;

use super::{Barrier, Mode, OtherFields, Record};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{
        json_tree::{Value, object},
        name::ClusterName,
    },
};

const MODE: &str = "grow";
const FIELD: &str = "grow";
const BARRIERS: &str = "barriers";

/// The parameters of a new partition increase. See [`Coordinator::growing`](super::Coordinator::growing).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct GrowRequest {
    /// A new, random id.
    pub id: StartTag,
    /// The new partition count.
    pub partitions: usize,
    /// Accept clients that cannot keep order.
    pub accepts_unordered: bool,
    /// The longest time that clients are paused in phase `fence`.
    pub hold_limit: Duration,
}

impl GrowRequest {
    /// Creates a request that accepts no risk and has the default hold limit.
    pub fn new(id: StartTag, partitions: usize) -> Self {
        Self { id, partitions, accepts_unordered: false, hold_limit: Duration::ZERO }
    }
}

/// A running partition increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Growth {
    /// The partition count at the start.
    pub before: usize,
    /// The new partition count.
    pub after: usize,
    /// No coordinator sends another request for the partitions.
    pub(super) is_aborting: bool,
}

impl Mode {
    /// Returns the mode of a partition increase. It is not a variant, because the enum is exhaustive.
    pub fn grow() -> Self {
        Self::Unknown(MODE.to_owned())
    }

    /// Returns `true` for the mode of a partition increase.
    pub fn is_grow(&self) -> bool {
        matches!(self, Self::Unknown(mode) if mode == MODE)
    }
}

impl Record {
    /// Returns the partition increase that is running, if any.
    pub fn growth(&self) -> Option<Growth> {
        let field = self.mode.is_grow().then(|| self.others.get(FIELD))??;
        let count = |name| usize::try_from(field.get(name)?.as_u64()?).ok();
        let is_aborting = field.get("abort").and_then(Value::as_bool).unwrap_or_default();
        Some(Growth { before: count("before")?, after: count("after")?, is_aborting })
    }

    /// Returns the barriers of the partition increases on `cluster`, oldest first.
    pub fn barriers_on(&self, cluster: &ClusterName) -> Vec<Barrier> {
        self.barriers().into_iter().filter(|barrier| barrier.cluster == *cluster).collect()
    }

    /// Returns the barrier of the last partition increase on `cluster` whose partitions are known to exist.
    pub fn last_growth_on(&self, cluster: &ClusterName) -> Option<Barrier> {
        self.barriers_on(cluster).into_iter().rfind(|barrier| barrier.id != self.id)
    }

    /// Returns the barriers of the partition increases on all clusters, oldest first.
    pub fn barriers(&self) -> Vec<Barrier> {
        let field = self.others.get(BARRIERS);
        field.iter().filter_map(Value::as_array).flatten().filter_map(Barrier::read).collect()
    }

    /// Removes the barriers of a cluster on which the topic has been deleted.
    pub fn forget_barriers(&mut self, cluster: &ClusterName) {
        let mut barriers = self.barriers();
        barriers.retain(|barrier| barrier.cluster != *cluster);
        if barriers.len() < self.barriers().len() {
            self.set_barriers(&barriers);
        }
    }

    pub(super) fn set_barriers(&mut self, barriers: &[Barrier]) {
        let values: Vec<Value> = barriers.iter().map(Barrier::to_value).collect();
        self.others.set(BARRIERS, (!values.is_empty()).then(|| values.into()));
    }

    /// Returns `true` if the partition increase `id` is known to have started.
    pub(super) fn has_seen_growth(&self, id: &str) -> bool {
        self.others.get(FIELD).is_some_and(|field| field.get("id").and_then(Value::as_str) == Some(id))
            || self.barriers().iter().any(|barrier| barrier.id == id)
    }

    /// Completes the first record of an increase, which replaces `last`.
    pub(super) fn with_growth(mut self, before: usize, after: usize, last: &Self) -> Self {
        let last = Self { past: Vec::new(), others: OtherFields::default(), ..last.clone() }.encode();
        let last = String::from_utf8_lossy(&last).into_owned();
        let field =
            object!({ "id": self.id.as_str(), "before": before as u64, "after": after as u64, "last": last });
        self.others.set(FIELD, Some(field));
        self
    }

    pub(super) fn with_growth_aborting(mut self) -> Self {
        let mut field = self.others.get(FIELD);
        if let Some(fields) = field.as_mut().and_then(Value::as_object_mut) {
            fields.insert("abort".to_owned(), true.into());
        }
        self.others.set(FIELD, field);
        self
    }

    /// Returns the record that the increase replaced. Write fences and the checks of the last migration refer to its id
    /// and its clusters, and version 0.1.0 never sees a finished migration from a cluster to itself.
    pub(super) fn without_growth(mut self) -> Self {
        let field = self.others.get(FIELD);
        let last = field.and_then(|field| Self::parse("", field.get("last")?.as_str()?.as_bytes()).ok()?);
        // An increase replaces only an idle record. Any other is damaged, and restoring it could hold every client.
        let last = last.filter(|last| !last.is_running());
        self.others.set(FIELD, Some(object!({ "id": self.id.as_str() })));
        Self { past: self.past, others: self.others, closed: self.closed, ..last.unwrap_or_default() }
    }
}
