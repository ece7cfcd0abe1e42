//! librdkafka's mock cluster.

use std::ffi::{CString, c_int};

use rdkafka::{client::DefaultClientContext, types::RDKafkaType};

use super::{
    code::ErrorCode,
    handle::Client,
    log::Log,
    raw::{succeeded as done, text},
    sys,
};

/// A handle to a mock cluster. That of the `rdkafka` crate is not `Sync` and cannot set group timing.
pub(crate) struct MockHandle {
    cluster: *mut sys::rd_kafka_mock_cluster_t,
    /// The client that owns the cluster, and so must be dropped after it. It sends nothing.
    _owner: Client,
}

// SAFETY: the mock's functions are thread-safe: each either takes the cluster's own lock or hands an operation to
// the cluster's thread and waits for it; the bootstrap string never changes.
unsafe impl Send for MockHandle {}
// SAFETY: as above.
unsafe impl Sync for MockHandle {}

type Done = Result<(), ErrorCode>;

fn c_string(text: &str) -> Result<CString, ErrorCode> {
    CString::new(text).map_err(|_| ErrorCode::INVALID_ARGUMENT)
}

impl MockHandle {
    pub(crate) fn new(brokers: i32) -> Result<Self, ErrorCode> {
        let config = super::client::base_config();
        let open = |native| {
            Client::new(
                native,
                Log::new(config.log_level, &[]),
                RDKafkaType::RD_KAFKA_PRODUCER,
                DefaultClientContext,
            )
        };
        let owner = config.create_native_config().and_then(open).map_err(|_| ErrorCode::FAIL)?;
        // SAFETY: the owner's handle is alive, and stays so longer than the cluster.
        let cluster = unsafe { sys::rd_kafka_mock_cluster_new(owner.native_ptr(), brokers) };
        if cluster.is_null() {
            return Err(ErrorCode::FAIL);
        }
        Ok(Self { cluster, _owner: owner })
    }

    pub(crate) fn bootstrap(&self) -> String {
        // SAFETY: the cluster is alive and owns the string.
        unsafe { text(sys::rd_kafka_mock_cluster_bootstraps(self.cluster)) }
    }

    pub(crate) fn create_topic(&self, topic: &str, partitions: i32, replication: i32) -> Done {
        let topic = c_string(topic)?;
        // SAFETY: the cluster is alive; the name is copied.
        done(unsafe {
            sys::rd_kafka_mock_topic_create(self.cluster, topic.as_ptr(), partitions, replication)
        })
    }

    /// Makes metadata requests for a topic fail with `error`. `NO_ERROR` clears it.
    pub(crate) fn topic_error(&self, topic: &str, error: ErrorCode) -> Done {
        let topic = c_string(topic)?;
        // SAFETY: the cluster is alive; the name is copied.
        unsafe { sys::rd_kafka_mock_topic_set_error(self.cluster, topic.as_ptr(), error) };
        Ok(())
    }

    pub(crate) fn set_leader(&self, topic: &str, partition: i32, broker: i32) -> Done {
        // librdkafka crashes on the next produce request to a leaderless partition.
        if broker < 0 {
            return Err(ErrorCode::INVALID_ARGUMENT);
        }
        let topic = c_string(topic)?;
        // SAFETY: the cluster is alive; the name is copied.
        done(unsafe {
            sys::rd_kafka_mock_partition_set_leader(self.cluster, topic.as_ptr(), partition, broker)
        })
    }

    /// Broker -1 means all brokers.
    pub(crate) fn set_down(&self, broker: i32) -> Done {
        // SAFETY: the cluster is alive.
        done(unsafe { sys::rd_kafka_mock_broker_set_down(self.cluster, broker) })
    }

    /// Broker -1 means all brokers.
    pub(crate) fn set_up(&self, broker: i32) -> Done {
        // SAFETY: the cluster is alive.
        done(unsafe { sys::rd_kafka_mock_broker_set_up(self.cluster, broker) })
    }

    /// Broker -1 means all brokers.
    pub(crate) fn set_round_trip(&self, broker: i32, milliseconds: c_int) -> Done {
        // SAFETY: the cluster is alive.
        done(unsafe { sys::rd_kafka_mock_broker_set_rtt(self.cluster, broker, milliseconds) })
    }

    /// Must be called before a client connects.
    #[cfg(test)]
    pub(crate) fn set_controller(&self, broker: i32) {
        // SAFETY: the cluster is alive.
        unsafe { sys::rd_kafka_mock_set_controller_id(self.cluster, broker) }
    }

    /// Offers only the versions of an API up to `version`. Must be called before a client connects.
    #[cfg(test)]
    pub(crate) fn limit_version(&self, api: i16, version: i16) -> Done {
        // SAFETY: the cluster is alive.
        done(unsafe { sys::rd_kafka_mock_set_apiversion(self.cluster, api, 0, version) })
    }

    /// Leaves a running broker out of metadata responses, as a controller does with one that it has fenced.
    #[cfg(test)]
    pub(crate) fn fence(&self, broker: i32) -> Done {
        // SAFETY: the cluster is alive.
        done(unsafe { sys::rd_kafka_mock_broker_remove_from_metadata(self.cluster, broker) })
    }

    pub(crate) fn push_errors(&self, api: i16, errors: &[ErrorCode]) {
        // SAFETY: the cluster is alive; the array is copied.
        unsafe {
            sys::rd_kafka_mock_push_request_errors_array(self.cluster, api, errors.len(), errors.as_ptr());
        }
    }

    pub(crate) fn clear_errors(&self, api: i16) {
        // SAFETY: the cluster is alive.
        unsafe { sys::rd_kafka_mock_clear_request_errors(self.cluster, api) }
    }

    /// Sets the initial rebalance delay and the heartbeat interval of the consumer protocol, in milliseconds.
    pub(crate) fn set_group_timing(&self, rebalance_delay: i32, heartbeat: c_int) {
        // SAFETY: the cluster is alive.
        unsafe {
            sys::rd_kafka_mock_group_initial_rebalance_delay_ms(self.cluster, rebalance_delay);
            sys::rd_kafka_mock_set_group_consumer_heartbeat_interval_ms(self.cluster, heartbeat);
        }
    }
}

impl Drop for MockHandle {
    fn drop(&mut self) {
        // SAFETY: made by `new`, destroyed once, before its owner.
        unsafe { sys::rd_kafka_mock_cluster_destroy(self.cluster) }
    }
}
