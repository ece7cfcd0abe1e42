//! Keeps librdkafka from parsing a `DescribeCluster` response that lists no broker.
//!
//! A broker sends one when the controller has fenced all brokers, as after a stall of the cluster. librdkafka
//! 2.16 aborts the process on it, unless the request has timed out. An interceptor sees only the size of a
//! response and cannot discard it, so this one holds the broker's thread until that timeout.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::{
    client::cluster_id,
    handle::Client,
    interceptor::{ApiKey, Interceptor, Response},
    request::Options,
    sys,
    timeout::deadline,
};

/// The most bytes that any version of an empty response has besides the cluster id. With a broker, every
/// version has at least 25.
const EMPTY_SIZE: usize = 22;
/// The length of the cluster ids that Kafka generates.
const USUAL_ID_LENGTH: usize = 22;

#[derive(Default)]
pub(super) struct EmptyMetadata {
    state: Mutex<State>,
    destroyed: Condvar,
}

#[derive(Default)]
struct State {
    /// Every request so far has timed out by then.
    deadline: Option<Instant>,
    id_length: usize,
    held_threads: usize,
    is_destroyed: bool,
}

impl EmptyMetadata {
    /// Sends the request, whose `options` have this `timeout`. It always asks for the client's rights.
    ///
    /// # Safety
    /// `queue` must be a live queue of `client`.
    pub(super) unsafe fn describe_cluster(
        &self,
        client: &Client,
        options: &Options,
        queue: *mut sys::rd_kafka_queue_t,
        timeout: Duration,
    ) {
        // This selects a version without a top-level error, on which librdkafka would abort too.
        options.include_authorized_operations();
        let id_length = cluster_id(client, Duration::ZERO).map_or(USUAL_ID_LENGTH, |id| id.len());
        // librdkafka's timeout starts within the call. The lock makes a response wait for the new deadline.
        let mut state = self.state.lock();
        // SAFETY: all three are alive, and the call copies the options.
        unsafe { sys::rd_kafka_DescribeCluster(client.native_ptr(), options.0, queue) };
        state.deadline = state.deadline.max(Some(deadline(timeout)));
        state.id_length = id_length;
    }

    /// Returns `true` while the client cannot use a broker that has sent an empty response.
    pub(super) fn holds_a_broker(&self) -> bool {
        self.state.lock().held_threads > 0
    }
}

impl Interceptor for EmptyMetadata {
    fn on_response(&self, response: &Response<'_>) {
        if response.api != ApiKey::METADATA {
            return;
        }
        let mut state = self.state.lock();
        if let Some(deadline) = state.deadline.filter(|_| response.size <= EMPTY_SIZE + state.id_length) {
            state.held_threads += 1;
            self.destroyed.wait_while_until(&mut state, |state| !state.is_destroyed, deadline);
            state.held_threads -= 1;
        }
    }

    fn on_destroy(&self) {
        self.state.lock().is_destroyed = true;
        self.destroyed.notify_all();
    }
}
