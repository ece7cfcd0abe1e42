//! Assigned partitions: their start offsets, progress and commits.

pub(crate) mod assigned;
pub(crate) mod commit;
pub(crate) mod epoch;
pub(crate) mod history;
pub(crate) mod later_stay;
pub(crate) mod log_ranges;
pub(crate) mod notifier;
pub(crate) mod offset_reset;
pub(crate) mod pauses;
pub(crate) mod release;
pub(crate) mod replay;
pub(crate) mod share;
pub(crate) mod standstill;
pub(crate) mod start_offset;
pub(crate) mod stored_logs;
#[cfg(test)]
pub(crate) mod test_client;
pub(crate) mod timer;
