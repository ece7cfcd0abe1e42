//! Reads the list of brokers and their settings. The checks of every topic need them, so the requests must
//! not grow with the number of topics.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{KafkaAdmin, PROBE_TOPIC};
use crate::{
    engine::EngineError,
    kafka::{
        error::from_code,
        ffi::{self, ConfigEntry, ErrorCode, Resource, deadline, remaining},
    },
};

/// The settings rarely change, and a caller cannot rely on seeing a change that is more recent.
const MAX_AGE: Duration = Duration::from_millis(250);

/// Each live broker with its response to `DescribeConfigs`.
pub(super) type BrokerConfigs = Arc<[(i32, Result<Vec<ConfigEntry>, ErrorCode>)]>;

impl KafkaAdmin {
    pub(super) fn broker_ids(&self, timeout: Duration) -> Result<Vec<i32>, EngineError> {
        self.request(timeout, |client, left| ffi::ping(client, PROBE_TOPIC, left).map_err(from_code))
    }

    pub(super) fn broker_configs(&self, timeout: Duration) -> Result<BrokerConfigs, EngineError> {
        self.broker_configs.get(Instant::now(), timeout, |timeout| {
            let deadline = deadline(timeout);
            let brokers = self.broker_ids(timeout)?;
            // Each broker describes only itself, so all requests are sent before the first response is
            // awaited.
            let left = remaining(deadline);
            let ask = |id| Ok((id, ffi::describe_configs(self.client(), Resource::Broker(id), None, left)?));
            let pending = brokers.into_iter().map(ask).collect::<Result<Vec<_>, _>>().map_err(from_code)?;
            Ok(pending.into_iter().map(|(id, request)| (id, request.response())).collect())
        })
    }
}

/// Lets callers share a read that began at most [`MAX_AGE`] before their call, and that had at least half of
/// their timeout.
pub(super) struct SharedRead<T>(Mutex<Option<Read<T>>>);

struct Read<T> {
    began: Instant,
    timeout: Duration,
    result: T,
}

impl<T> Default for SharedRead<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> SharedRead<T> {
    /// Waits for a read in progress for at most a quarter of `timeout`. `read` gets the time that is left.
    fn get<E>(
        &self,
        asked: Instant,
        timeout: Duration,
        read: impl FnOnce(Duration) -> Result<T, E>,
    ) -> Result<T, E> {
        let left = || timeout.saturating_sub(asked.elapsed());
        let Some(mut last) = self.0.try_lock_for(timeout / 4) else { return read(left()) };
        let serves = |last: &&Read<T>| last.began + MAX_AGE > asked && last.timeout >= timeout / 2;
        if let Some(last) = last.as_ref().filter(serves) {
            return Ok(last.result.clone());
        }
        let began = Instant::now();
        let result = read(left())?;
        *last = Some(Read { began, timeout, result: result.clone() });
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn only_a_recent_read_with_enough_time_is_shared() {
        let shared = SharedRead::default();
        let start = Instant::now();
        assert_eq!(shared.get(start, TIMEOUT, |_| Err(())), Err(()));
        assert_eq!(shared.get(start, TIMEOUT, |_| Ok::<_, ()>(1)), Ok(1));
        assert_eq!(shared.get(start, TIMEOUT, |_| Ok::<_, ()>(2)), Ok(1));
        assert_eq!(shared.get(Instant::now() + MAX_AGE, TIMEOUT, |_| Ok::<_, ()>(3)), Ok(3));
        assert_eq!(shared.get(start, TIMEOUT * 3, |_| Ok::<_, ()>(4)), Ok(4));
    }

    #[test]
    fn a_slow_read_does_not_use_up_the_time_of_another_caller() {
        let shared = SharedRead::default();
        let beside = |_| shared.get(Instant::now(), Duration::from_millis(4), |_| Ok::<_, ()>(2));
        assert_eq!(shared.get(Instant::now(), TIMEOUT, beside), Ok(2));
    }
}
