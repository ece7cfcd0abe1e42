//! The record's fields for a strict cutover that could not be completed.

use super::{Mode, Phase, Record};
use crate::metadata::{
    json_tree::{Value, object},
    name::ClusterName,
};

const ROLLBACK: &str = "rollback";
const UNFENCED_CUTOVER: &str = "unfencedCutover";

/// The outcome of rolling a cutover attempt back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rollback {
    /// The migration returns to `prepare` and can be resumed.
    ToPrepare,
    /// The migration is aborted.
    Abort,
}

impl Record {
    /// Returns the rollback of the current cutover attempt. No coordinator closes the source while there is one.
    pub(super) fn rollback(&self) -> Option<Rollback> {
        if !matches!(self.phase, Phase::Cut | Phase::Prepare) {
            return None;
        }
        self.rollback_mark()
    }

    /// Returns the source if the migration was aborted without confirmation that the source is open.
    pub(super) fn unconfirmed_source(&self) -> Option<&ClusterName> {
        self.rollback_mark().filter(|_| self.was_aborted(&self.id))?;
        self.from.as_ref().filter(|source| self.closed.previous.contains_key(*source))
    }

    fn rollback_mark(&self) -> Option<Rollback> {
        let field = self.others.get(ROLLBACK)?;
        let is_current = field.get("id")?.as_str()? == self.id && field.get("round")?.as_u64()? == self.round;
        let aborts = field.get("abort").and_then(Value::as_bool).unwrap_or_default();
        is_current.then_some(if aborts { Rollback::Abort } else { Rollback::ToPrepare })
    }

    pub(super) fn with_rollback(mut self, rollback: Option<Rollback>) -> Self {
        let field = rollback.map(|rollback| {
            object!({ "id": self.id.as_str(), "round": self.round, "abort": rollback == Rollback::Abort })
        });
        self.others.set(ROLLBACK, field);
        self
    }

    /// Whether this migration started in strict mode and cut over without confirmation that the source was closed.
    pub fn is_downgraded(&self) -> bool {
        self.others.get(UNFENCED_CUTOVER).is_some_and(|id| id.as_str() == Some(self.id.as_str()))
    }

    /// Continues a strict migration with the guarantees of ordered mode.
    pub(super) fn downgraded(mut self) -> Self {
        self.others.set(UNFENCED_CUTOVER, Some(self.id.as_str().into()));
        Self { mode: Mode::Ordered, legacy: true, ..self }
    }
}
