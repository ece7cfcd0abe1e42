//! The JSON of each optional field of the record: one function that parses it, and one that encodes it.
//!
//! A value of the wrong type is damage. A missing or null part has its default if some release omits it. A
//! name that this release does not know, such as that of a risk, is no damage, because a later release may
//! add one.

use std::{collections::BTreeMap, num::NonZeroU64, time::Duration};

use super::{Attempts, ClosedCluster, CopyNote, Growth, Origin, Record, Rollback, RollbackMark};
use crate::{
    metadata::{
        ChangeId,
        json_tree::{Map, Value, object},
        name::ClusterName,
    },
    migration::{
        AclFence, Barrier, ConfigFence, FenceKind, FencePlan, HistoryCopy, Risk, SealFence, WriteFence,
    },
};

/// The risks that are stored, with their names.
pub(super) const RISKS: [(Risk, &str); 11] = [
    (Risk::ConsumerRestarts, "consumerRestarts"),
    (Risk::StrandedConsumers, "strandedConsumers"),
    (Risk::StrandedProducers, "strandedProducers"),
    (Risk::DeniedClients, "deniedClients"),
    (Risk::HistoryLoss, "historyLoss"),
    (Risk::FewerReplicas, "fewerReplicas"),
    (Risk::UnderMinIsr, "underMinIsr"),
    (Risk::ShorterRetention, "shorterRetention"),
    (Risk::CleanupPolicy, "cleanupPolicy"),
    (Risk::SmallerMessageLimit, "smallerMessageLimit"),
    (Risk::Unchecked, "unchecked"),
];

/// A stored value has a form that no release writes.
pub(super) struct Damaged;

type Parsed<T = ()> = Result<T, Damaged>;

pub(super) fn read_closed(record: &mut Record, value: &Value) -> Parsed {
    let limit = |limit: &Value| if limit.is_null() { Ok(None) } else { text(limit).map(Some) };
    let limits = optional(value, "prev", |limits| by_cluster(limits, limit))?;
    record.closed = ClosedCluster { from: flag(value, "from")?, to: flag(value, "to")? };
    record.topic.previous_limits = limits.unwrap_or_default();
    Ok(())
}

pub(super) fn read_fences(record: &mut Record, value: &Value) -> Parsed {
    record.topic.fences = by_cluster(value, read_fence)?;
    Ok(())
}

pub(super) fn fences(record: &Record) -> Option<Value> {
    entries(record.topic.fences.iter().map(|(cluster, it)| (cluster.to_string(), fence(it))))
}

fn read_fence(value: &Value) -> Parsed<WriteFence> {
    let config = |config: &Value| {
        Ok(ConfigFence {
            is_limit_only: flag(config, "limitOnly")?,
            previous_limit: optional(config, "prevLimit", text)?,
            previous_compression: optional(config, "prevCompression", text)?,
        })
    };
    let acl = |acl: &Value| Ok(AclFence { adds_deny: flag(acl, "deny")?, adds_allow: flag(acl, "allow")? });
    let seal = |seal: &Value| {
        let previous = optional(seal, "prev", text)?.unwrap_or_default();
        Ok(SealFence { is_sealed: flag(seal, "sealed")?, previous })
    };
    Ok(WriteFence {
        config: optional(value, "config", config)?,
        acl: optional(value, "acl", acl)?,
        seal: optional(value, "seal", seal)?,
    })
}

fn fence(fence: &WriteFence) -> Value {
    let config = fence.config.as_ref().map(|config| {
        object!({
            "limitOnly": config.is_limit_only,
            "prevLimit": config.previous_limit.as_deref(),
            "prevCompression": config.previous_compression.as_deref(),
        })
    });
    let acl = fence.acl.map(|acl| object!({ "deny": acl.adds_deny, "allow": acl.adds_allow }));
    match &fence.seal {
        Some(seal) => {
            object!({ "seal": object!({ "sealed": seal.is_sealed, "prev": seal.previous.as_str() }) })
        }
        None => object!({ "config": config, "acl": acl }),
    }
}

pub(super) fn read_fence_plan(record: &mut Record, value: &Value) -> Parsed {
    let kind = |part| {
        let name = optional(value, part, text)?;
        let kinds = [FenceKind::Config, FenceKind::Acl, FenceKind::Unfenced, FenceKind::Seal];
        Ok(kinds.into_iter().find(|kind| Some(kind.to_string()) == name))
    };
    record.fence_plan = Some(FencePlan {
        requested: kind("requested")?,
        target_kind: kind("targetKind")?,
        chosen: optional(value, "cluster", cluster)?.zip(optional(value, "fence", read_fence)?),
        is_saved: flag(value, "saved")?,
        cutover: optional(value, "cutover", signed)?.map(ChangeId),
    });
    Ok(())
}

pub(super) fn fence_plan(record: &Record) -> Option<Value> {
    let plan = record.fence_plan.as_ref()?;
    Some(object!({
        "id": record.id.as_str(),
        "requested": plan.requested.map(|kind| kind.to_string()),
        "targetKind": plan.target_kind.map(|kind| kind.to_string()),
        "cluster": plan.chosen.as_ref().map(|(cluster, _)| cluster.as_str()),
        "fence": plan.chosen.as_ref().map(|(_, chosen)| fence(chosen)),
        "saved": plan.is_saved,
        "cutover": plan.cutover.map(|change| change.0),
    }))
}

pub(super) fn read_history_copy(record: &mut Record, value: &Value) -> Parsed {
    record.history_copy = Some(HistoryCopy {
        epoch: optional(value, "epoch", number)?.unwrap_or_default(),
        rate: optional(value, "rate", number)?.and_then(NonZeroU64::new),
        is_abandoned: flag(value, "abandoned")?,
    });
    Ok(())
}

pub(super) fn history_copy(record: &Record) -> Option<Value> {
    let HistoryCopy { epoch, rate, is_abandoned } = record.history_copy?;
    let rate = rate.map(NonZeroU64::get);
    Some(object!({ "id": record.id.as_str(), "epoch": epoch, "rate": rate, "abandoned": is_abandoned }))
}

/// Origins serve only for display, so one of an unknown form is left out and is no damage.
#[expect(clippy::unnecessary_wraps, reason = "the table of fields needs this signature")]
pub(super) fn read_origins(record: &mut Record, value: &Value) -> Parsed {
    let read = |origin| {
        let part = |name| required(origin, name, text).ok();
        Some(Origin { id: part("id")?, mode: part("mode")?, coordinator: part("by")? })
    };
    record.topic.origins = value.as_array().into_iter().flatten().filter_map(read).collect();
    Ok(())
}

pub(super) fn origins(record: &Record) -> Option<Value> {
    items(record.topic.origins.iter().map(|Origin { id, mode, coordinator }| {
        object!({ "id": id.as_str(), "mode": mode.as_str(), "by": coordinator.as_str() })
    }))
}

pub(super) fn read_accepted_risks(record: &mut Record, value: &Value) -> Parsed {
    let names = required(value, "risks", |names| list(names, text))?;
    let accepted = RISKS.into_iter().filter(|(_, name)| names.iter().any(|stored| stored == name));
    record.terms.accepted_risks = Some(accepted.map(|(risk, _)| risk).collect());
    Ok(())
}

pub(super) fn accepted_risks(record: &Record) -> Option<Value> {
    let accepted = record.terms.accepted_risks.as_ref()?;
    let risks = RISKS.into_iter().filter(|(risk, _)| accepted.contains(risk));
    Some(object!({ "id": record.id.as_str(), "risks": risks.map(|(_, name)| name).collect::<Vec<_>>() }))
}

pub(super) fn read_awaited_producers(record: &mut Record, value: &Value) -> Parsed {
    record.terms.awaits_producers = Some(Duration::from_millis(required(value, "quietMs", number)?));
    Ok(())
}

pub(super) fn awaited_producers(record: &Record) -> Option<Value> {
    let quiet_ms = u64::try_from(record.terms.awaits_producers?.as_millis()).unwrap_or(u64::MAX);
    Some(object!({ "id": record.id.as_str(), "quietMs": quiet_ms }))
}

pub(super) fn read_taken_along(record: &mut Record, id: &Value) -> Parsed {
    text(id).map(|_| record.terms.is_taken_along = true)
}

pub(super) fn taken_along(record: &Record) -> Option<Value> {
    record.terms.is_taken_along.then(|| record.id.as_str().into())
}

pub(super) fn read_rollback(record: &mut Record, value: &Value) -> Parsed {
    let outcome = if flag(value, "abort")? { Rollback::Abort } else { Rollback::ToPrepare };
    record.rollback_mark = Some(RollbackMark { round: required(value, "round", number)?, outcome });
    Ok(())
}

pub(super) fn rollback(record: &Record) -> Option<Value> {
    let RollbackMark { round, outcome } = record.rollback_mark?;
    Some(object!({ "id": record.id.as_str(), "round": round, "abort": outcome == Rollback::Abort }))
}

pub(super) fn read_downgrade(record: &mut Record, id: &Value) -> Parsed {
    text(id).map(|_| record.is_downgraded = true)
}

pub(super) fn downgrade(record: &Record) -> Option<Value> {
    record.is_downgraded.then(|| record.id.as_str().into())
}

/// One object holds the notes of the record's own migration and of the earlier ones, by id. The earlier notes
/// and the names in `delayedBy` serve only for display, so those of an unknown form are left out.
pub(super) fn read_attempts(record: &mut Record, value: &Value) -> Parsed {
    let read = |notes: &Value| {
        let names = notes.get("delayedBy").and_then(Value::as_array).into_iter().flatten();
        Ok(Attempts {
            check: optional(notes, "check", number)?,
            unpaused: optional(notes, "unpaused", number)?.unwrap_or_default(),
            requested_limit_ms: optional(notes, "requestedLimitMs", number)?,
            delayed_by: names.filter_map(|name| text(name).ok()).collect(),
        })
    };
    let all = value.as_object().ok_or(Damaged)?;
    record.attempts = optional(value, &record.id, read)?.unwrap_or_default();
    let earlier = all.iter().filter(|(id, _)| **id != record.id);
    record.topic.earlier_attempts =
        earlier.filter_map(|(id, notes)| Some((id.clone(), read(notes).ok()?))).collect();
    Ok(())
}

pub(super) fn attempts(record: &Record) -> Option<Value> {
    let own = (record.attempts != Attempts::default()).then_some((&record.id, &record.attempts));
    entries(record.topic.earlier_attempts.iter().chain(own).map(|(id, attempts)| {
        let notes = object!({
            "check": attempts.check,
            "unpaused": attempts.unpaused,
            "requestedLimitMs": attempts.requested_limit_ms,
            "delayedBy": attempts.delayed_by.clone(),
        });
        (id.clone(), notes)
    }))
}

pub(super) fn read_touched_up_to(record: &mut Record, value: &Value) -> Parsed {
    record.touched_up_to = Some(required(value, "path", text)?);
    Ok(())
}

pub(super) fn touched_up_to(record: &Record) -> Option<Value> {
    Some(object!({ "id": record.id.as_str(), "path": record.touched_up_to.as_deref()? }))
}

/// A finished increase leaves only its id. A running one has the record that it has replaced in `last`, as
/// text.
pub(super) fn read_growth(record: &mut Record, value: &Value) -> Parsed {
    record.topic.last_growth_id = Some(required(value, "id", text)?);
    if !record.mode.is_grow() {
        return Ok(());
    }
    let counts = optional(value, "before", count)?.zip(optional(value, "after", count)?);
    let is_aborting = flag(value, "abort")?;
    record.growth = counts.map(|(before, after)| Growth { before, after, is_aborting });
    record.replaced =
        optional(value, "last", text)?.and_then(|last| Record::parse_replaced(&last)).map(Box::new);
    Ok(())
}

pub(super) fn growth(record: &Record) -> Option<Value> {
    let id = record.topic.last_growth_id.as_deref()?;
    let last = |last: &Record| String::from_utf8_lossy(&last.encode_with(Map::new())).into_owned();
    let parts = [
        ("id", Some(id.into())),
        ("before", record.growth.map(|growth| (growth.before as u64).into())),
        ("after", record.growth.map(|growth| (growth.after as u64).into())),
        ("last", record.replaced.as_deref().map(|replaced| last(replaced).into())),
        ("abort", record.growth.filter(|growth| growth.is_aborting).map(|_| true.into())),
    ];
    entries(parts.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))))
}

pub(super) fn read_barriers(record: &mut Record, value: &Value) -> Parsed {
    record.topic.barriers = list(value, |barrier| {
        Ok(Barrier {
            id: required(barrier, "id", text)?,
            cluster: required(barrier, "cluster", cluster)?,
            offsets: required(barrier, "offsets", |offsets| list(offsets, signed))?,
            partitions: required(barrier, "partitions", count)?,
            ended_at_ms: required(barrier, "at", number)?,
        })
    })?;
    Ok(())
}

pub(super) fn barriers(record: &Record) -> Option<Value> {
    items(record.topic.barriers.iter().map(|barrier| {
        object!({
            "id": barrier.id.as_str(),
            "cluster": barrier.cluster.as_str(),
            "offsets": barrier.offsets.clone(),
            "partitions": barrier.partitions as u64,
            "at": barrier.ended_at_ms,
        })
    }))
}

pub(super) fn read_retirements(record: &mut Record, value: &Value) -> Parsed {
    record.topic.retirements = by_cluster(value, signed)?;
    Ok(())
}

pub(super) fn retirements(record: &Record) -> Option<Value> {
    entries(record.topic.retirements.iter().map(|(cluster, count)| (cluster.to_string(), (*count).into())))
}

pub(super) fn read_copy_notes(record: &mut Record, value: &Value) -> Parsed {
    record.topic.copy_notes = by_cluster(value, |note| {
        Ok(match note.get("state").and_then(Value::as_str) {
            Some("adopted") => Some(CopyNote::Adopted(optional(note, "topicId", text)?)),
            Some("imported") => Some(CopyNote::Imported),
            Some("retired") => Some(CopyNote::Retired),
            _ => None,
        })
    })?;
    Ok(())
}

pub(super) fn copy_notes(record: &Record) -> Option<Value> {
    entries(record.topic.copy_notes.iter().map(|(cluster, note)| {
        let note = match note {
            Some(CopyNote::Adopted(id)) => object!({ "state": "adopted", "topicId": id.as_deref() }),
            Some(CopyNote::Imported) => object!({ "state": "imported" }),
            Some(CopyNote::Retired) => object!({ "state": "retired" }),
            // No command sets such a note, so the stored one stays.
            None => object!({ "state": "unknown" }),
        };
        (cluster.to_string(), note)
    }))
}

pub(super) fn read_repair_time(record: &mut Record, value: &Value) -> Parsed {
    record.topic.repaired_at_ms = number(value)?;
    Ok(())
}

pub(super) fn repair_time(record: &Record) -> Option<Value> {
    Some(record.topic.repaired_at_ms).filter(|at_ms| *at_ms > 0).map(Value::from)
}

/// Reads the part `name` of an object, unless it is missing or null.
fn optional<T>(object: &Value, name: &str, read: impl FnOnce(&Value) -> Parsed<T>) -> Parsed<Option<T>> {
    object.as_object().ok_or(Damaged)?.get(name).filter(|part| !part.is_null()).map(read).transpose()
}

fn required<T>(object: &Value, name: &str, read: impl FnOnce(&Value) -> Parsed<T>) -> Parsed<T> {
    optional(object, name, read)?.ok_or(Damaged)
}

fn flag(object: &Value, name: &str) -> Parsed<bool> {
    optional(object, name, |flag| flag.as_bool().ok_or(Damaged)).map(Option::unwrap_or_default)
}

fn text(value: &Value) -> Parsed<String> {
    value.as_str().map(str::to_owned).ok_or(Damaged)
}

fn number(value: &Value) -> Parsed<u64> {
    value.as_u64().ok_or(Damaged)
}

fn signed(value: &Value) -> Parsed<i64> {
    value.as_i64().ok_or(Damaged)
}

fn count(value: &Value) -> Parsed<usize> {
    usize::try_from(number(value)?).map_err(|_| Damaged)
}

fn cluster(value: &Value) -> Parsed<ClusterName> {
    ClusterName::new(text(value)?).map_err(|_| Damaged)
}

fn list<T>(value: &Value, read: impl Fn(&Value) -> Parsed<T>) -> Parsed<Vec<T>> {
    value.as_array().ok_or(Damaged)?.iter().map(read).collect()
}

fn by_cluster<T>(value: &Value, read: impl Fn(&Value) -> Parsed<T>) -> Parsed<BTreeMap<ClusterName, T>> {
    let entry = |(name, value)| Ok((ClusterName::new(name).map_err(|_| Damaged)?, read(value)?));
    value.as_object().ok_or(Damaged)?.iter().map(entry).collect()
}

/// Returns an object, or `None` if it would be empty.
fn entries(entries: impl Iterator<Item = (String, Value)>) -> Option<Value> {
    Some(entries.collect::<Map>()).filter(|entries| !entries.is_empty()).map(Value::Object)
}

/// Returns an array, or `None` if it would be empty.
fn items(items: impl Iterator<Item = Value>) -> Option<Value> {
    Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty()).map(Value::Array)
}
