//! Finds the records that a change of a topic's configs lets the brokers delete.

use std::{collections::BTreeMap, time::Duration};

use super::TopicCopy;
use crate::ops::problem::Problem;

/// The configs that decide when records are deleted.
pub(crate) const CONFIGS: [&str; 3] = [POLICY, TIME, SIZE];
const POLICY: &str = "cleanup.policy";
const TIME: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
/// A write fence lowers the size limit below that of the stored batches, so the limit is taken to be at least
/// this.
const LEAST_BATCH_LIMIT: u64 = 1 << 20;

/// The limits are `None` if they do not apply.
#[derive(Debug, Default, PartialEq, Eq)]
struct Retention {
    compacts: bool,
    ms: Option<u64>,
    bytes: Option<u64>,
}

impl Retention {
    fn of(configs: &BTreeMap<String, String>) -> Self {
        let policy = configs.get(POLICY).map_or("delete", String::as_str);
        let limit = |name| configs.get(name)?.trim().parse().ok().filter(|_| policy.contains("delete"));
        Self { compacts: policy.contains("compact"), ms: limit(TIME), bytes: limit(SIZE) }
    }

    /// Keeps only what is stricter than `before`.
    fn beyond(self, before: &Self) -> Self {
        let stricter =
            |new: Option<u64>, old: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
        Self {
            compacts: self.compacts && !before.compacts,
            ms: stricter(self.ms, before.ms),
            bytes: stricter(self.bytes, before.bytes),
        }
    }
}

impl TopicCopy {
    /// Returns the offset in each partition below which the brokers may delete records at once, if the
    /// effective configs change from `before` to `after`.
    pub(crate) async fn expiring(
        &self,
        before: &BTreeMap<String, String>,
        after: &BTreeMap<String, String>,
    ) -> Result<Vec<i64>, Problem> {
        let change = Retention::of(after).beyond(&Retention::of(before));
        if change.compacts {
            return Ok(self.ends());
        }
        let mut offsets = match change.ms.filter(|_| self.records() > 0) {
            Some(ms) => self.offsets_since(Duration::from_millis(ms)).await?,
            None => vec![0; self.logs.len()],
        };
        if let Some(bytes) = change.bytes {
            // The client library cannot read a log's size. Each batch has at least one offset.
            let limit = before.get("max.message.bytes").and_then(|limit| limit.parse().ok()).unwrap_or(0);
            let kept = bytes / LEAST_BATCH_LIMIT.max(limit);
            for (offset, log) in offsets.iter_mut().zip(&self.logs) {
                *offset = log.high.saturating_sub_unsigned(kept).max(*offset);
            }
        }
        Ok(offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stricter_limit_that_applies_counts() {
        let retention = |text: &str| {
            let values = text.split(' ').map(str::to_owned);
            Retention::of(&CONFIGS.map(str::to_owned).into_iter().zip(values).collect())
        };
        let with = |compacts, ms, bytes| Retention { compacts, ms, bytes };
        for (before, after, expected) in [
            ("delete 9 -1", "delete 5 -1", with(false, Some(5), None)),
            ("delete 5 7", "delete 9 -1", with(false, None, None)),
            ("delete -1 -1", "delete 9 7", with(false, Some(9), Some(7))),
            ("compact 9 -1", "compact 5 7", with(false, None, None)),
            ("compact 9 -1", "compact,delete 9 -1", with(false, Some(9), None)),
            ("delete 9 -1", "compact 9 -1", with(true, None, None)),
        ] {
            assert_eq!(retention(after).beyond(&retention(before)), expected, "{before} to {after}");
        }
    }
}
