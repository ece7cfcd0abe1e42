//! Finds where a seek leads when it passes the end of the former stay that the consumer reads.
//!
//! The later clusters are asked at once. By the time that the consumer reaches them, they may have newer
//! records, and their timestamps would not tell those from the ones that the seek has passed.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::routing::history::{End, offset_of};

use super::{
    REQUEST_TIMEOUT,
    seek::{Sought, resolve},
    start_offset_lookup::LookupClientFactory,
};
use crate::{
    consumer::{control::seek_queue::SeekTo, partition::later_stay::LaterStay},
    engine::{ConsumerClient, ConsumerControl, EngineError, FailureKind},
};

/// Returns the offset that the seek leads to in each stay, by its id, up to the stay that has the record.
pub(super) fn resolve_in(
    stays: &[LaterStay],
    partition: i32,
    to: SeekTo,
) -> Result<BTreeMap<String, i64>, EngineError> {
    let mut offsets = BTreeMap::new();
    let mut is_found = false;
    // Nothing waits for the source of a failover.
    for later in stays.iter().filter(|it| it.stay.loss.is_none() && it.stay.end != End::Failover) {
        // The consumer may read the record from its copy instead.
        if is_found && !later.stay.may_have_copy() {
            break;
        }
        let Some(sought) = later.resolve(partition, to)? else { continue };
        offsets.insert(later.stay.id.clone(), sought.offset);
        is_found |= !sought.is_at_end;
    }
    Ok(offsets)
}

impl LaterStay {
    /// Returns `None` if the stay lacks the partition.
    fn resolve(&self, partition: i32, to: SeekTo) -> Result<Option<Sought>, EngineError> {
        let limit = self.stay.limit.as_deref();
        if let Some(ends) = limit.or(self.stay.end.offsets()).filter(|_| to == SeekTo::Latest) {
            return Ok(Some(Sought { offset: offset_of(ends, partition), is_at_end: true }));
        }
        let spec = self.spec.clone().map_err(|reason| EngineError { kind: FailureKind::Other, reason })?;
        let client =
            LookupClientFactory { engine: Arc::clone(&self.engine), spec, offset_store: None }.open()?;
        let sought = client.topic_metadata(REQUEST_TIMEOUT).and_then(|topic| {
            let limit = limit.map(|limit| offset_of(limit, partition));
            let topic = topic.filter(|topic| partition < topic.partitions);
            topic.map(|_| resolve(&client, partition, to, limit)).transpose()
        });
        Box::new(client).close();
        sought
    }
}
