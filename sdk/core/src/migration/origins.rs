//! The mode and the initiator of past migrations, in a field that every version preserves.

use super::Record;
use crate::metadata::json_tree::{Value, object};

const FIELD: &str = "origins";

impl Record {
    /// Returns the mode of a migration and the coordinator that began it. They are unknown if a coordinator
    /// before version 0.1.2 began the next one.
    pub fn origin_of(&self, id: &str) -> Option<(String, String)> {
        if self.id == id {
            return Some((self.mode.to_string(), self.coordinator.clone()));
        }
        let origins = self.others.get(FIELD)?;
        let origin =
            origins.as_array()?.iter().find(|it| it.get("id").and_then(Value::as_str) == Some(id))?;
        Some((origin.get("mode")?.as_str()?.to_owned(), origin.get("by")?.as_str()?.to_owned()))
    }

    /// Keeps the origins of the migrations that have ended in `last`, which this record replaces.
    pub(super) fn with_origins(mut self, last: Option<&Self>) -> Self {
        let known = self.past.iter().filter_map(|past| Some((past.id.as_str(), last?.origin_of(&past.id)?)));
        let origins: Vec<Value> =
            known.map(|(id, (mode, by))| object!({ "id": id, "mode": mode, "by": by })).collect();
        self.others.set(FIELD, (!origins.is_empty()).then(|| origins.into()));
        self
    }
}
