//! Counts the record batches in a broker's log. librdkafka sends each one in a produce request of its own.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};

use crate::Failure;

/// The length of a batch follows its base offset, and counts the bytes after itself.
const LENGTH_AT: u64 = 8;
const RECORD_COUNT_AT: u64 = 57;

/// Returns the mean number of records in the batches of a topic, or `None` if it is empty.
pub(super) fn mean_size(log_directory: &Path, topic: &str) -> Result<Option<f64>, Failure> {
    let mut batches: u32 = 0;
    let mut records: u32 = 0;
    for partition in (0..).map(|number| log_directory.join(format!("{topic}-{number}"))) {
        if !partition.exists() {
            break;
        }
        for entry in fs::read_dir(partition)? {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != "log") {
                continue;
            }
            let segment = File::open(path)?;
            let end = segment.metadata()?.len();
            let mut start = 0;
            while start < end {
                batches += 1;
                records += number_at(&segment, start + RECORD_COUNT_AT)?;
                start += LENGTH_AT + 4 + u64::from(number_at(&segment, start + LENGTH_AT)?);
            }
        }
    }
    Ok((batches > 0).then(|| f64::from(records) / f64::from(batches)))
}

fn number_at(segment: &File, position: u64) -> Result<u32, Failure> {
    let mut bytes = [0; 4];
    segment.read_exact_at(&mut bytes, position)?;
    Ok(u32::from_be_bytes(bytes))
}
