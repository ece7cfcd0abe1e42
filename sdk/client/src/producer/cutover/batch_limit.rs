//! Learns a batch size that fits a topic from the batches that its brokers reject.
//!
//! Reading `max.message.bytes` would need a further right, and the result could be out of date.

use std::time::Duration;

use tokio::time::Instant;
use zms_core::metadata::name::ClusterName;

use crate::engine::OversizedBatch;

const PROPERTY: &str = "batch.size";
/// Each size needs a client, so there are few, which topics can share.
const SIZES: [usize; 6] = [1_000_000, 256 << 10, 64 << 10, MIN_PLAUSIBLE, 4 << 10, OversizedBatch::MIN_SIZE];
/// A write fence rejects every batch too. It is more likely than a limit below this size.
const MIN_PLAUSIBLE: usize = 16 << 10;
/// How long a size stays in use. The topic's limit may have been raised by then.
const PLAUSIBLE_TTL: Duration = Duration::from_secs(3600);
const IMPLAUSIBLE_TTL: Duration = Duration::from_secs(60);

/// The batch size of one topic on one cluster.
pub(super) struct BatchLimit {
    cluster: ClusterName,
    pub(super) bytes: usize,
    since: Instant,
}

impl BatchLimit {
    /// Returns the next size below both the `current` one and that of a `rejected` batch.
    pub(super) fn below(current: Option<&Self>, cluster: &ClusterName, rejected: usize) -> Self {
        let too_large =
            current.filter(|it| it.cluster == *cluster).map_or(rejected, |it| it.bytes.min(rejected));
        let bytes = SIZES.into_iter().find(|size| *size < too_large).unwrap_or(OversizedBatch::MIN_SIZE);
        Self { cluster: cluster.clone(), bytes, since: Instant::now() }
    }

    pub(super) fn is_plausible(&self) -> bool {
        self.bytes >= MIN_PLAUSIBLE
    }

    /// Returns whether the size has been in use for its time, and starts that time again if so.
    pub(super) fn take_expiry(&mut self) -> bool {
        let is_expired =
            self.since.elapsed() >= if self.is_plausible() { PLAUSIBLE_TTL } else { IMPLAUSIBLE_TTL };
        if is_expired {
            self.since = Instant::now();
        }
        is_expired
    }

    /// Lowers the batch size in the properties of a client for `cluster`.
    pub(super) fn apply(&self, cluster: &ClusterName, properties: &mut Vec<(String, String)>) {
        if self.cluster == *cluster {
            let configured = properties.extract_if(.., |(name, _)| name == PROPERTY);
            let bytes = configured.filter_map(|(_, value)| value.parse().ok()).fold(self.bytes, usize::min);
            properties.push((PROPERTY.to_owned(), bytes.to_string()));
            properties.sort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_rejection_lowers_the_size_on_its_cluster_for_a_while() {
        let [a, b] = ["a", "b"].map(|name| ClusterName::new(name).unwrap());
        let mut first = BatchLimit::below(None, &a, 70_000);
        let sizes = [&a, &b].map(|cluster| BatchLimit::below(Some(&first), cluster, 900_000).bytes);
        assert_eq!(sizes, [16 << 10, 256 << 10]);
        for (cluster, configured, used) in
            [(&a, "900000", "65536"), (&a, "500", "500"), (&b, "900000", "900000")]
        {
            let mut properties = vec![(PROPERTY.to_owned(), configured.to_owned())];
            first.apply(cluster, &mut properties);
            assert_eq!(properties, [(PROPERTY.to_owned(), used.to_owned())]);
        }
        let mut fenced = BatchLimit::below(None, &a, 200);
        tokio::time::advance(IMPLAUSIBLE_TTL).await;
        assert!(fenced.take_expiry() && !fenced.take_expiry() && !first.take_expiry());
    }
}
