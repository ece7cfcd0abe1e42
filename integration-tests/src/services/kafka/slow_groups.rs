//! Makes brokers slow to describe some groups.

use std::{collections::BTreeSet, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;

use super::{KafkaCluster, rejection::requests};

/// The API keys of `DescribeGroups` and `ConsumerGroupDescribe`.
const DESCRIPTIONS: [i16; 2] = [15, 69];

/// The groups whose description takes [`DELAY`](Self::DELAY). All other requests stay fast.
#[derive(Clone, Default)]
pub struct SlowGroups(Arc<Mutex<BTreeSet<String>>>);

impl SlowGroups {
    /// Longer than the timeout of a coordinator's queries.
    pub const DELAY: Duration = Duration::from_secs(6);

    /// Applies the delays to the brokers of `cluster`.
    ///
    /// # Panics
    /// If the cluster has no proxies.
    pub fn install(&self, cluster: &KafkaCluster) {
        for broker in cluster.brokers() {
            let slow = self.clone();
            broker.proxy().expect("a proxied cluster").before_requests(move |bytes| {
                if requests(bytes).any(|request| slow.applies_to(request)) {
                    thread::sleep(Self::DELAY);
                }
            });
        }
    }

    /// Keeps `group` slow while `action` runs.
    pub fn during<T>(&self, group: &str, action: impl FnOnce() -> T) -> T {
        self.0.lock().insert(group.to_owned());
        let result = action();
        self.0.lock().remove(group);
        result
    }

    fn applies_to(&self, request: &[u8]) -> bool {
        let names = |group: &String| request.windows(group.len()).any(|window| window == group.as_bytes());
        // The API key follows the length of the request.
        DESCRIPTIONS.iter().any(|key| request.get(4..6) == Some(&key.to_be_bytes()))
            && self.0.lock().iter().any(names)
    }
}
