//! Sends the admin client's requests to a group's coordinator.
//!
//! Without a `group.id`, librdkafka can crash when an offset fetch gets `NOT_COORDINATOR`. The upstream
//! report is <https://github.com/confluentinc/confluent-kafka-javascript/issues/374>.

use std::{sync::Arc, thread, time::Duration};

use rdkafka::client::DefaultClientContext;

use super::KafkaAdmin;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::{from_code, is_coordinator_change},
        ffi::{Client, Consumer, ErrorCode, deadline, drop_in_background, remaining},
    },
};

/// The timeout of the first attempt at a group request.
const FIRST_GROUP_ATTEMPT: Duration = Duration::from_secs(3);
/// The pause before a group request is repeated.
const COORDINATOR_BACKOFF: Duration = Duration::from_millis(100);

/// The client for group requests. When a coordinator changes, librdkafka looks up the client's own group, and
/// crashes if it has none, as an admin client does not.
pub(super) type GroupClient = Arc<Consumer<DefaultClientContext>>;

impl KafkaAdmin {
    /// Like [`Self::group_request_within`], for a request that changes nothing and so may take longer.
    pub(in crate::kafka) fn group_request<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&Client, Duration) -> Result<T, ErrorCode>,
    ) -> Result<T, EngineError> {
        self.read_despite_throttle(timeout, |timeout| self.group_request_within(timeout, &send))
    }

    /// Runs a request to a group's coordinator. Retries while the coordinator moves or loads, as it does
    /// after a broker's restart and after the first group request to a new cluster.
    pub(super) fn group_request_within<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&Client, Duration) -> Result<T, ErrorCode>,
    ) -> Result<T, EngineError> {
        let deadline = deadline(timeout);
        let is_retried = |code| is_coordinator_change(code) && remaining(deadline) > 2 * COORDINATOR_BACKOFF;
        loop {
            match self.with_group_client(remaining(deadline), &send)? {
                Err(code) if is_retried(code) => thread::sleep(COORDINATOR_BACKOFF),
                response => return response.map_err(from_code),
            }
        }
    }

    /// Runs a request on the client for group requests. The inner error is a change of the coordinator.
    ///
    /// librdkafka 2.16 discards its broker handles during an outage but keeps them in its coordinator cache,
    /// so that later requests time out although the cluster is back. It also keeps a cached broker that is no
    /// longer the group's coordinator. The client is therefore replaced after an outage, a timeout or a move.
    ///
    /// librdkafka also stops looking for a coordinator after three attempts, which is too few while a new
    /// cluster creates its offsets topic. A request without a prompt response is therefore repeated once.
    fn with_group_client<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&Client, Duration) -> Result<T, ErrorCode>,
    ) -> Result<Result<T, ErrorCode>, EngineError> {
        let is_unanswered = |result: &Result<_, EngineError>| {
            result.as_ref().is_err_and(|error| error.kind == FailureKind::Unreachable)
        };
        let attempt = |timeout| {
            let deadline = deadline(timeout);
            let group_client = self.confirmed_group_client(timeout)?;
            let result = match send(group_client.client(), remaining(deadline)) {
                Err(code) if !is_coordinator_change(code) => Err(from_code(code)),
                response => Ok(response),
            };
            if is_unanswered(&result) || matches!(result, Ok(Err(ErrorCode::NOT_COORDINATOR))) {
                self.discard(group_client);
            }
            result
        };
        self.request_once(timeout, |_, left| {
            let deadline = deadline(left);
            let first = FIRST_GROUP_ATTEMPT + self.latency.allowance();
            if left > 2 * first {
                let result = attempt(first);
                if !is_unanswered(&result) {
                    return result;
                }
            }
            attempt(remaining(deadline))
        })
    }

    /// Returns a client for group requests that has had no outage, and has connected to the right cluster.
    pub(super) fn confirmed_group_client(&self, timeout: Duration) -> Result<GroupClient, EngineError> {
        let mut group_client = self.open_group_client()?;
        if group_client.errors().any(|error| error.code == ErrorCode::ALL_BROKERS_DOWN) {
            self.discard(group_client);
            group_client = self.open_group_client()?;
        }
        match self.confirm_identity(group_client.client(), timeout) {
            Ok(()) => Ok(group_client),
            Err(error) => {
                self.discard(group_client);
                Err(error)
            }
        }
    }

    fn discard(&self, group_client: GroupClient) {
        self.group_client.lock().take_if(|open| Arc::ptr_eq(open, &group_client));
        drop_in_background(group_client);
    }

    /// Returns the client for group requests, and opens it if necessary.
    pub(in crate::kafka) fn open_group_client(&self) -> Result<GroupClient, EngineError> {
        let mut cached = self.group_client.lock();
        match &*cached {
            Some(client) => Ok(Arc::clone(client)),
            None => {
                Ok(Arc::clone(cached.insert(Arc::new(self.open_consumer("zms-admin", |settings| settings)?))))
            }
        }
    }
}
