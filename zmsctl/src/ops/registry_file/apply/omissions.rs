//! Keeps a file from moving messages because it lacks a setting.
//!
//! A table describes the whole entry, but its author may not know of a setting that an operator has made since.

use zms_core::zmsctl;

use super::step::{Change, Edit, Step};

const PARTITIONER: &str = "partitioner";

/// Refuses a step that would remove a setting which decides where or whether messages are handled.
pub(super) fn refuse_omissions(step: &mut Step<'_>) {
    let Some(Omission { key, effect, flag }) = find(step) else { return };
    let remove = zmsctl!("{} set {}", step.place.kind, step.place.name).fixed(flag);
    let reason = format!(
        "has {key}, which the file lacks, and without it {effect}; add it to the file, or remove it with \
         `{remove}`"
    );
    step.refuse(reason);
}

struct Omission {
    key: &'static str,
    effect: &'static str,
    /// The flag of `set` that removes the setting.
    flag: &'static str,
}

const OF_PARTITIONER: Omission = Omission {
    key: "producer.partitioner",
    effect: "keys move to other partitions",
    flag: "--unset-producer partitioner",
};
const OF_GATE: Omission =
    Omission { key: "gate", effect: "the clients of the gray release change cluster", flag: "--no-gate" };
const OF_BROADCAST: Omission = Omission {
    key: "broadcast",
    effect: "each instance gets only a part of the messages",
    flag: "--broadcast=false",
};
const OF_SUSPENSION: Omission =
    Omission { key: "suspend", effect: "the group resumes", flag: "--suspend=false" };

fn find(step: &Step<'_>) -> Option<Omission> {
    match step.edit.as_ref()? {
        Edit::Topic(_, Change { before: Some(before), after }) => {
            let drops_partitioner =
                before.producer.contains_key(PARTITIONER) && !after.producer.contains_key(PARTITIONER);
            let drops_gate = before.gate.is_some() && after.gate.is_none();
            drops_partitioner.then_some(OF_PARTITIONER).or(drops_gate.then_some(OF_GATE))
        }
        Edit::Group(_, Change { before: Some(before), after }) => {
            let drops_broadcast = before.broadcast && !step.place.has(OF_BROADCAST.key);
            let drops_gate = before.gate.is_some() && after.gate.is_none();
            let drops_suspension = before.suspend && !step.place.has(OF_SUSPENSION.key);
            [(drops_broadcast, OF_BROADCAST), (drops_gate, OF_GATE), (drops_suspension, OF_SUSPENSION)]
                .into_iter()
                .find_map(|(is_dropped, omission)| is_dropped.then_some(omission))
        }
        _ => None,
    }
}
