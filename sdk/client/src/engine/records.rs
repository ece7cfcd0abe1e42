//! Fetched records, stored in batches that share one buffer.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use zms_core::consumer::backpressure::Load;

use crate::message::headers::{HeaderTable, Headers};

/// Consecutive records of one partition in a shared buffer, without an allocation per record.
///
/// One live record keeps the whole buffer alive, so a batch is small: at most [`Records::FULL`], not counting the last
/// record's headers. A larger record is a batch of its own.
#[derive(Debug)]
pub struct Records {
    partition: i32,
    entries: Vec<Entry>,
    bytes: Bytes,
    headers: Option<Arc<HeaderTable>>,
}

/// A view of one record in a [`Records`] batch.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// Partition.
    pub partition: i32,
    /// Offset.
    pub offset: i64,
    /// Timestamp in milliseconds since the Unix epoch, where the broker has one.
    pub timestamp_ms: Option<i64>,
    /// Key.
    pub key: Option<&'a [u8]>,
    /// Payload; `None` is a tombstone.
    pub payload: Option<&'a [u8]>,
    /// Headers, in order.
    pub headers: Headers<'a>,
}

impl Record<'_> {
    /// Returns the size that counts against buffer limits: key, payload, and header names and values.
    pub fn size(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.payload.map_or(0, <[u8]>::len) + self.headers.size()
    }
}

/// The location of a record in the buffer. The payload follows the key.
#[derive(Debug)]
struct Entry {
    offset: i64,
    timestamp_ms: Option<i64>,
    start: usize,
    key: Part,
    payload: Part,
    headers: Range<usize>,
}

/// An optional length in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Part(usize);

impl Part {
    // No slice is that long.
    const ABSENT: Self = Self(usize::MAX);

    fn of(bytes: Option<&[u8]>) -> Self {
        bytes.map_or(Self::ABSENT, |bytes| Self(bytes.len()))
    }

    fn len(self) -> usize {
        if self == Self::ABSENT { 0 } else { self.0 }
    }
}

impl Entry {
    #[inline]
    fn key(&self) -> Option<Range<usize>> {
        (self.key != Part::ABSENT).then(|| self.start..self.start + self.key.len())
    }

    #[inline]
    fn payload(&self) -> Option<Range<usize>> {
        let start = self.start + self.key.len();
        (self.payload != Part::ABSENT).then(|| start..start + self.payload.len())
    }

    fn size(&self, headers: Option<&HeaderTable>) -> usize {
        let headers = headers.map_or(0, |headers| headers.part(self.headers.clone()).size());
        self.key.len() + self.payload.len() + headers
    }

    fn headers<'a>(&self, table: Option<&'a HeaderTable>) -> Headers<'a> {
        table.map_or_default(|table| table.part(self.headers.clone()))
    }
}

impl Records {
    /// The maximum size of a batch.
    pub const FULL: Load = Load { messages: 64, bytes: 64 << 10 };

    /// Returns the partition.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the record at `index`.
    ///
    /// # Panics
    /// If `index` is out of bounds, like every method that takes an index.
    pub fn get(&self, index: usize) -> Record<'_> {
        self.record(&self.entries[index])
    }

    /// Returns a record's offset.
    #[inline]
    pub fn offset(&self, index: usize) -> i64 {
        self.entries[index].offset
    }

    /// Returns a record's [size](Record::size).
    pub fn size(&self, index: usize) -> usize {
        self.entries[index].size(self.headers.as_deref())
    }

    /// Returns a record's key.
    #[inline]
    pub fn key(&self, index: usize) -> Option<&[u8]> {
        self.entries[index].key().map(|range| &self.bytes[range])
    }

    /// Returns a record's payload.
    #[inline]
    pub fn payload(&self, index: usize) -> Option<&[u8]> {
        self.entries[index].payload().map(|range| &self.bytes[range])
    }

    /// Returns a record's key as owned bytes.
    pub fn key_bytes(&self, index: usize) -> Option<Bytes> {
        self.entries[index].key().map(|range| self.to_bytes(range))
    }

    /// Returns a record's payload as owned bytes.
    pub fn payload_bytes(&self, index: usize) -> Option<Bytes> {
        self.entries[index].payload().map(|range| self.to_bytes(range))
    }

    /// Iterates over the records in offset order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Record<'_>> {
        self.entries.iter().map(|entry| self.record(entry))
    }

    /// Keeps the records for whose offset, size and headers `keep` returns `true`. Frees no memory.
    pub fn retain(&mut self, mut keep: impl FnMut(i64, usize, Headers<'_>) -> bool) {
        let table = self.headers.as_deref();
        self.entries.retain(|entry| keep(entry.offset, entry.size(table), entry.headers(table)));
    }

    /// Splits off the records from `index` on. Both batches share the whole buffer.
    #[must_use]
    pub fn split_off(&mut self, index: usize) -> Self {
        Self {
            partition: self.partition,
            entries: self.entries.split_off(index),
            bytes: self.bytes.clone(),
            headers: self.headers.clone(),
        }
    }

    /// Copies some records into a batch with a buffer of its own.
    pub(crate) fn copy_of(&self, range: Range<usize>) -> Self {
        let entries = &self.entries[range];
        let bytes = entries.iter().map(|entry| entry.key.len() + entry.payload.len()).sum();
        let mut copy = RecordsBuilder::with_capacity(self.partition, Load { messages: entries.len(), bytes });
        for record in entries.iter().map(|entry| self.record(entry)) {
            copy.push(record.offset, record.timestamp_ms, record.key, record.payload);
            for header in record.headers {
                copy.header(header.name, header.value);
            }
        }
        copy.build()
    }

    /// Returns about how much memory the batch takes.
    pub(crate) fn footprint(&self) -> usize {
        const PER_HEADER: usize = 48;
        let headers = self.headers.as_ref().map_or(0, |table| table.size() + table.len() * PER_HEADER);
        size_of::<Self>() + self.entries.len() * size_of::<Entry>() + self.bytes.len() + headers
    }

    fn record(&self, entry: &Entry) -> Record<'_> {
        Record {
            partition: self.partition,
            offset: entry.offset,
            timestamp_ms: entry.timestamp_ms,
            key: entry.key().map(|range| &self.bytes[range]),
            payload: entry.payload().map(|range| &self.bytes[range]),
            headers: entry.headers(self.headers.as_deref()),
        }
    }

    /// Shares the buffer if the range is at least half of it, and otherwise copies the range.
    fn to_bytes(&self, range: Range<usize>) -> Bytes {
        if range.len() >= self.bytes.len() / 2 {
            self.bytes.slice(range)
        } else {
            Bytes::copy_from_slice(&self.bytes[range])
        }
    }
}

/// Builder for a [`Records`] batch.
#[derive(Debug)]
pub struct RecordsBuilder {
    partition: i32,
    entries: Vec<Entry>,
    bytes: Vec<u8>,
    headers: HeaderTable,
}

impl RecordsBuilder {
    /// Creates an empty batch with capacity for this many records and bytes of keys and payloads.
    pub fn with_capacity(partition: i32, capacity: Load) -> Self {
        Self {
            partition,
            entries: Vec::with_capacity(capacity.messages),
            bytes: Vec::with_capacity(capacity.bytes),
            headers: HeaderTable::default(),
        }
    }

    /// Returns whether a record of `size` bytes can join a batch of `load` without exceeding [`Records::FULL`].
    #[inline]
    pub fn fits(load: Load, size: usize) -> bool {
        let Load { messages, bytes } = Records::FULL;
        load.messages == 0 || (load.messages < messages && load.bytes.saturating_add(size) <= bytes)
    }

    /// Adds a record.
    #[inline]
    pub fn push(
        &mut self,
        offset: i64,
        timestamp_ms: Option<i64>,
        key: Option<&[u8]>,
        payload: Option<&[u8]>,
    ) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key.unwrap_or_default());
        self.bytes.extend_from_slice(payload.unwrap_or_default());
        let headers = self.headers.len()..self.headers.len();
        let (key, payload) = (Part::of(key), Part::of(payload));
        self.entries.push(Entry { offset, timestamp_ms, start, key, payload, headers });
    }

    /// Adds a header to the last record. Does nothing if there is no record.
    pub fn header(&mut self, name: &str, value: Option<&[u8]>) {
        if let Some(last) = self.entries.last_mut() {
            self.headers.push(name, value);
            last.headers.end = self.headers.len();
        }
    }

    /// Returns the size of the batch, including headers.
    #[inline]
    pub fn load(&self) -> Load {
        Load { messages: self.entries.len(), bytes: self.bytes.len() + self.headers.size() }
    }

    /// Returns the batch.
    pub fn build(self) -> Records {
        let Self { partition, entries, bytes, headers } = self;
        let headers = (headers.len() > 0).then(|| Arc::new(headers));
        Records { partition, entries, bytes: bytes.into(), headers }
    }
}

/// An owned record for comparisons in tests.
#[cfg(all(test, feature = "testing"))]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnRecord {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) payload: Option<Bytes>,
    pub(crate) headers: Vec<crate::message::Header>,
}

#[cfg(all(test, feature = "testing"))]
impl From<Record<'_>> for OwnRecord {
    fn from(record: Record<'_>) -> Self {
        Self {
            partition: record.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.map(Bytes::copy_from_slice),
            payload: record.payload.map(Bytes::copy_from_slice),
            headers: record.headers.iter().map(Into::into).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Records {
        let mut builder = RecordsBuilder::with_capacity(7, Load::default());
        builder.header("nobody's", None);
        builder.push(1, Some(10), Some(b"k"), Some(b"payload"));
        builder.header("h", Some(b"1"));
        builder.header("h", None);
        builder.push(3, None, None, None);
        builder.push(4, None, Some(b""), Some(b""));
        builder.header("h", Some(b""));
        builder.build()
    }

    fn offsets(records: &Records) -> Vec<i64> {
        records.iter().map(|record| record.offset).collect()
    }

    #[test]
    fn absent_and_empty_parts_differ() {
        let records = three();
        let parts: Vec<_> = records.iter().map(|record| (record.key, record.payload)).collect();
        let some = |bytes: &'static [u8]| Some(bytes);
        assert_eq!(parts, [(some(b"k"), some(b"payload")), (None, None), (some(b""), some(b""))]);
        assert_eq!(records.payload_bytes(1), None);
        assert_eq!(records.payload_bytes(2), Some(Bytes::new()));
    }

    #[test]
    fn each_record_has_its_own_headers() {
        let records = three();
        let names = |index: usize| -> Vec<_> {
            records.get(index).headers.iter().map(|header| (header.name, header.value)).collect()
        };
        assert_eq!(names(0), [("h", Some(&b"1"[..])), ("h", None)]);
        assert_eq!(names(1), []);
        assert_eq!(names(2), [("h", Some(&b""[..]))]);
        assert_eq!((0..3).map(|index| records.size(index)).collect::<Vec<_>>(), [1 + 7 + 1 + 1 + 1, 0, 1]);
    }

    #[test]
    fn a_batch_without_headers_has_no_header_table() {
        let mut builder = RecordsBuilder::with_capacity(0, Load { messages: 1, bytes: 1 });
        builder.push(0, None, None, Some(b"x"));
        let records = builder.build();
        assert!(records.headers.is_none());
        assert!(records.get(0).headers.is_empty());
    }

    #[test]
    fn both_parts_of_a_split_keep_their_bytes() {
        let mut first = three();
        let rest = first.split_off(1);
        assert_eq!((offsets(&first), offsets(&rest)), (vec![1], vec![3, 4]));
        assert_eq!(first.payload(0), Some(&b"payload"[..]));
        assert_eq!(rest.get(1).headers.len(), 1);
        assert_eq!((rest.partition(), rest.len()), (7, 2));
        assert!(first.split_off(1).is_empty());
    }

    #[test]
    fn retain_leaves_the_other_records_intact() {
        let mut records = three();
        records.retain(|offset, size, _| (offset, size) != (3, 0));
        assert_eq!(offsets(&records), [1, 4]);
        assert_eq!(records.key(0), Some(&b"k"[..]));
        assert_eq!(records.get(1).headers.last("h").unwrap().value, Some(&b""[..]));
    }

    #[test]
    fn owned_bytes_share_the_buffer_only_if_they_are_most_of_it() {
        let mut builder = RecordsBuilder::with_capacity(0, Load::default());
        builder.push(0, None, Some(b"key"), Some(b"a payload that is nearly everything"));
        let records = builder.build();
        let shared = records.payload_bytes(0).unwrap();
        assert_eq!(shared.as_ptr(), records.payload(0).unwrap().as_ptr());
        let copied = records.key_bytes(0).unwrap();
        assert_ne!(copied.as_ptr(), records.key(0).unwrap().as_ptr());
        drop(records);
        assert_eq!((&copied[..], &shared[..]), (&b"key"[..], &b"a payload that is nearly everything"[..]));
    }

    #[test]
    fn a_batch_fills_to_either_limit_and_an_oversized_record_is_alone() {
        let fits = |messages, bytes, size| RecordsBuilder::fits(Load { messages, bytes }, size);
        let Load { messages: most, bytes: full } = Records::FULL;
        assert!(fits(0, 0, usize::MAX));
        assert!(fits(1, 1, full - 1));
        assert!(!fits(1, 1, full));
        assert!(!fits(1, full + 1, usize::MAX));
        assert!(fits(most - 1, 0, 0));
        assert!(!fits(most, 0, 0));
    }
}
