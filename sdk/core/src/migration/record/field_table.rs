//! The optional fields of the stored record: their names, their lifetimes, and who needs them.

use super::{
    Record,
    field_values::{self as values, Damaged},
};
use crate::metadata::json_tree::{Map, Value};

pub(super) const COPY: &str = "copy";
pub(super) const ROLLBACK: &str = "rollback";

/// New fields are appended to the record in this order.
pub(super) static FIELDS: [Field; 16] = [
    Field {
        name: "fences",
        form: "a write fence for each cluster",
        scope: Scope::Topic,
        readers: Readers::Operators,
        update: Update::MoveEntries,
        parse: values::read_fences,
        encode: values::fences,
    },
    Field {
        name: "fencePlan",
        form: "a migration's choice of write fence",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_fence_plan,
        encode: values::fence_plan,
    },
    Field {
        name: COPY,
        form: "the state of a history copy",
        scope: Scope::Migration,
        readers: Readers::Everybody,
        update: Update::Replace,
        parse: values::read_history_copy,
        encode: values::history_copy,
    },
    Field {
        name: "origins",
        form: "a list of migrations with their modes and coordinators",
        scope: Scope::Topic,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_origins,
        encode: values::origins,
    },
    Field {
        name: "accepted",
        form: "a migration's accepted risks",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_accepted_risks,
        encode: values::accepted_risks,
    },
    Field {
        name: "awaitsProducers",
        form: "a migration's wait for producers",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_awaited_producers,
        encode: values::awaited_producers,
    },
    Field {
        name: "takenAlong",
        form: "a migration id",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_taken_along,
        encode: values::taken_along,
    },
    Field {
        name: ROLLBACK,
        form: "the mark of a rollback",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_rollback,
        encode: values::rollback,
    },
    Field {
        name: "unfencedCutover",
        form: "a migration id",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_downgrade,
        encode: values::downgrade,
    },
    Field {
        name: "attempts",
        form: "notes on each migration's attempts",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::KeepEntries,
        parse: values::read_attempts,
        encode: values::attempts,
    },
    Field {
        name: "touchedUpTo",
        form: "a migration's last rewritten entry",
        scope: Scope::Migration,
        readers: Readers::Operators,
        update: Update::Replace,
        parse: values::read_touched_up_to,
        encode: values::touched_up_to,
    },
    Field {
        name: "grow",
        form: "the state of a partition increase",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::ExtendOrReplace,
        parse: values::read_growth,
        encode: values::growth,
    },
    Field {
        name: "barriers",
        form: "a list of barriers",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::Replace,
        parse: values::read_barriers,
        encode: values::barriers,
    },
    Field {
        name: "retirements",
        form: "a count for each cluster",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::KeepEntries,
        parse: values::read_retirements,
        encode: values::retirements,
    },
    Field {
        name: "copies",
        form: "a note for each cluster",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::MoveEntries,
        parse: values::read_copy_notes,
        encode: values::copy_notes,
    },
    Field {
        name: "repairedAt",
        form: "a time in milliseconds",
        scope: Scope::Topic,
        readers: Readers::Everybody,
        update: Update::Replace,
        parse: values::read_repair_time,
        encode: values::repair_time,
    },
];

/// One optional field of the stored record.
pub(super) struct Field {
    pub(super) name: &'static str,
    /// What the field must hold, for the error about a damaged one.
    pub(super) form: &'static str,
    pub(super) scope: Scope,
    pub(super) readers: Readers,
    update: Update,
    parse: fn(&mut Record, &Value) -> Result<(), Damaged>,
    /// Returns `None` if the record needs no such field.
    encode: fn(&Record) -> Option<Value>,
}

/// What a field describes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The topic, whichever migration has written the field.
    Topic,
    /// The migration whose id the field holds. It stays in the data after that migration, because a partition
    /// increase restores the last migration's record, and means nothing to any other.
    Migration,
}

/// Who needs a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Readers {
    /// Producers and consumers too.
    Everybody,
    /// Only coordinators and other commands.
    Operators,
}

/// How a changed value gets into the stored field.
#[derive(Clone, Copy)]
enum Update {
    /// The whole field is replaced.
    Replace,
    /// Only the changed entries of the object are replaced, in their places.
    KeepEntries,
    /// Only the changed entries of the object are replaced, and they move to its end.
    MoveEntries,
    /// Like `KeepEntries` if the change only adds entries, and like `Replace` otherwise.
    ExtendOrReplace,
}

impl Field {
    /// Parses the field into `record`, unless it belongs to another migration. This is the only place that
    /// compares the id in a field.
    pub(super) fn read(&self, record: &mut Record, value: &Value) -> Result<(), Damaged> {
        if self.scope == Scope::Migration {
            let id = value.get("id").unwrap_or(value).as_str().ok_or(Damaged)?;
            if id != record.id {
                return Ok(());
            }
        }
        (self.parse)(record, value)
    }

    /// Brings the field in `stored` in line with `record`. `as_read` has the values that `stored` holds.
    pub(super) fn update(&self, stored: &mut Map, as_read: &Record, record: &Record) {
        let (before, after) = ((self.encode)(as_read), (self.encode)(record));
        if before == after {
            return;
        }
        let merged = self.merged(stored.get(self.name), before.as_ref(), after.as_ref());
        let value = merged.map_or(after, |entries| (!entries.is_empty()).then_some(Value::Object(entries)));
        match value {
            Some(value) => stored.insert(self.name.to_owned(), value),
            None => stored.shift_remove(self.name),
        };
    }

    /// Applies the difference between `before` and `after` to the entries of `stored`. Returns `None` if the
    /// whole field must be replaced.
    fn merged(&self, stored: Option<&Value>, before: Option<&Value>, after: Option<&Value>) -> Option<Map> {
        let none = Map::new();
        let [before, after] = [before, after].map(|value| value.and_then(Value::as_object).unwrap_or(&none));
        let is_changed = |name: &String| before.get(name) != after.get(name);
        let mut entries = stored?.as_object()?.clone();
        match self.update {
            Update::Replace => return None,
            Update::ExtendOrReplace if before.keys().any(is_changed) => return None,
            Update::MoveEntries => entries.retain(|name, _| !is_changed(name)),
            Update::KeepEntries | Update::ExtendOrReplace => {
                entries.retain(|name, _| after.contains_key(name) || !before.contains_key(name));
            }
        }
        let changed = after.iter().filter(|(name, _)| is_changed(name));
        entries.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
        Some(entries)
    }
}
