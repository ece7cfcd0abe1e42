//! A fake partition's log.

use zms_core::consumer::backpressure::Load;
use zms_sdk::Message;
use zms_sdk_client::engine::{Records, RecordsBuilder};

#[derive(Debug, Default, Clone)]
pub(super) struct Log {
    pub(super) low: i64,
    pub(super) records: Vec<StoredRecord>,
    pub(super) high: i64,
}

#[derive(Debug, Clone)]
pub(super) struct StoredRecord {
    pub(super) offset: i64,
    pub(super) key: Option<String>,
    pub(super) payload: String,
    pub(super) tag: Option<&'static str>,
}

impl StoredRecord {
    pub(super) fn new(offset: i64, payload: String) -> Self {
        Self { offset, key: None, payload, tag: None }
    }

    /// Consecutive offsets are one second apart.
    pub(super) fn time_ms(&self) -> i64 {
        self.offset * 1000
    }
}

/// Packs consecutive records into batches, as an engine does.
pub(super) fn records<'a>(
    partition: i32,
    stored: impl IntoIterator<Item = &'a StoredRecord>,
) -> Vec<Records> {
    let empty = || RecordsBuilder::with_capacity(partition, Load::default());
    let (mut full, mut filling) = (Vec::new(), empty());
    for stored in stored {
        let key = stored.key.as_deref().map(str::as_bytes);
        let size = key.unwrap_or_default().len() + stored.payload.len();
        if !RecordsBuilder::fits(filling.load(), size) {
            full.push(std::mem::replace(&mut filling, empty()).build());
        }
        filling.push(stored.offset, Some(stored.time_ms()), key, Some(stored.payload.as_bytes()));
        if let Some(tag) = stored.tag {
            filling.header(Message::TAG_HEADER, Some(tag.as_bytes()));
        }
    }
    full.push(filling.build());
    full.retain(|records| !records.is_empty());
    full
}
