//! Notifies the Java clients that may have missed the cutover.
//!
//! A Java client reads its entry, opens its broker client, and only then sets its watch and registers. It
//! does not read the entry again until the entry is written. A client that is up to date ignores equal data.

use super::{GroupState, ObservedState, Safeguard, Write, WriteOp, without};
use crate::metadata::{ChangeId, Format, name::TopicName, path};

impl ObservedState {
    /// Returns whether Java clients can read the entry of the topic or of one of its groups.
    pub fn is_open_to_java(&self) -> bool {
        self.topic.as_ref().is_some_and(|entry| entry.value.format() == Format::Properties)
            || self.groups.values().any(|entry| entry.value.format() == Format::Properties)
    }

    /// Returns the write that stores unchanged each entry whose path `has_late_client`. Such a client has
    /// registered since the entry's last change. `cutover` is the cutover's place in the registry's order.
    pub fn notice_for_java(
        &self,
        topic: &TopicName,
        cutover: ChangeId,
        has_late_client: impl Fn(&str) -> bool,
    ) -> Option<Write> {
        let stored = self.current().filter(|_| !without(Safeguard::LateJavaClients))?;
        let record = &stored.value;
        if record.is_running() && !record.is_after_cutover() {
            return None;
        }
        let mut ops = Vec::new();
        let mut of_record = WriteOp::Check { path: path::migration(topic), version: stored.version };
        if let Some(entry) = self.topic.as_ref().filter(|_| has_late_client(&path::topic(topic))) {
            ops.push(WriteOp::Set {
                path: path::topic(topic),
                data: entry.value.encode(),
                version: entry.version,
            });
            // Until now, the entry's last change has told the coordinator which producers have followed.
            if record.is_running() && record.cutover_change().is_none() {
                let mut record = record.clone();
                record.fence_plan.get_or_insert_default().cutover = Some(cutover);
                of_record = WriteOp::Set {
                    path: path::migration(topic),
                    data: record.encode(),
                    version: stored.version,
                };
            }
        }
        for (group, entry) in &self.groups {
            let part = self.parts.get(group).and_then(|part| part.content());
            // Its switch is a later write.
            let will_switch = record.is_running()
                && part.is_some_and(|it| {
                    it.value.belongs_to(&record.id) && it.value.state == GroupState::Draining
                });
            if !will_switch && has_late_client(&path::group(group)) {
                ops.push(WriteOp::Set {
                    path: path::group(group),
                    data: entry.value.encode(),
                    version: entry.version,
                });
            }
        }
        let purpose = format!("notify late Java clients, migration {} of {topic}", record.id);
        (!ops.is_empty()).then(|| Write { purpose, ops: std::iter::once(of_record).chain(ops).collect() })
    }
}
