//! Error codes as plain numbers.
//!
//! rdkafka reads them as an enum, so a code that it does not know can crash the process. The upstream report
//! is <https://github.com/fede1024/rust-rdkafka/issues/127>.

use std::fmt;

use rdkafka::{error::RDKafkaErrorCode as Known, types::RDKafkaRespErr};

/// An error code of librdkafka or of a broker.
///
/// librdkafka passes on any number that a broker sends. The bindings declare `rd_kafka_resp_err_t` as a Rust enum, for
/// which an unlisted number is undefined behaviour, so the adapter uses this type in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub(crate) struct ErrorCode(pub(crate) i32);

impl ErrorCode {
    pub(crate) const ALL_BROKERS_DOWN: Self = Self(Known::AllBrokersDown as i32);
    pub(crate) const ASSIGN_PARTITIONS: Self = Self(Known::AssignPartitions as i32);
    pub(crate) const AUTO_OFFSET_RESET: Self = Self(Known::AutoOffsetReset as i32);
    pub(crate) const AUTHENTICATION: Self = Self(Known::Authentication as i32);
    pub(crate) const BAD_COMPRESSION: Self = Self(Known::BadCompression as i32);
    pub(crate) const BAD_MESSAGE: Self = Self(Known::BadMessage as i32);
    pub(crate) const BROKER_TRANSPORT_FAILURE: Self = Self(Known::BrokerTransportFailure as i32);
    pub(crate) const CLUSTER_AUTHORIZATION_FAILED: Self = Self(Known::ClusterAuthorizationFailed as i32);
    pub(crate) const FAIL: Self = Self(Known::Fail as i32);
    pub(crate) const GROUP_AUTHORIZATION_FAILED: Self = Self(Known::GroupAuthorizationFailed as i32);
    pub(crate) const GROUP_ID_NOT_FOUND: Self = Self(Known::GroupIdNotFound as i32);
    pub(crate) const INVALID_ARGUMENT: Self = Self(Known::InvalidArgument as i32);
    pub(crate) const INVALID_CONFIG: Self = Self(Known::InvalidConfig as i32);
    pub(crate) const INVALID_GROUP_ID: Self = Self(Known::InvalidGroupId as i32);
    pub(crate) const INVALID_REQUEST: Self = Self(Known::InvalidRequest as i32);
    pub(crate) const INVALID_TOPIC: Self = Self(Known::InvalidTopic as i32);
    pub(crate) const MESSAGE_TIMED_OUT: Self = Self(Known::MessageTimedOut as i32);
    pub(crate) const NOT_COORDINATOR: Self = Self(Known::NotCoordinator as i32);
    pub(crate) const NO_ENT: Self = Self(Known::NoEnt as i32);
    pub(crate) const NO_ERROR: Self = Self(Known::NoError as i32);
    pub(crate) const NOT_IMPLEMENTED: Self = Self(Known::NotImplemented as i32);
    pub(crate) const OPERATION_TIMED_OUT: Self = Self(Known::OperationTimedOut as i32);
    pub(crate) const PARTITION_EOF: Self = Self(Known::PartitionEOF as i32);
    pub(crate) const PURGE_INFLIGHT: Self = Self(Known::PurgeInflight as i32);
    pub(crate) const PURGE_QUEUE: Self = Self(Known::PurgeQueue as i32);
    pub(crate) const RESOLVE: Self = Self(Known::Resolve as i32);
    pub(crate) const REVOKE_PARTITIONS: Self = Self(Known::RevokePartitions as i32);
    pub(crate) const SECURITY_DISABLED: Self = Self(Known::SecurityDisabled as i32);
    pub(crate) const SSL: Self = Self(Known::SSL as i32);
    pub(crate) const UNKNOWN_GROUP: Self = Self(Known::UnknownGroup as i32);
    pub(crate) const UNKNOWN_TOPIC: Self = Self(Known::UnknownTopic as i32);
    pub(crate) const UNKNOWN_TOPIC_OR_PARTITION: Self = Self(Known::UnknownTopicOrPartition as i32);
    pub(crate) const UNSUPPORTED_FEATURE: Self = Self(Known::UnsupportedFeature as i32);

    /// Reads the `err` field of a librdkafka struct without creating a value of the enum.
    ///
    /// # Safety
    /// `field` must be valid for reads.
    pub(super) unsafe fn read(field: *const RDKafkaRespErr) -> Self {
        // SAFETY: readable by contract, and the enum is `repr(i32)`.
        Self(unsafe { field.cast::<i32>().read() })
    }

    /// The code's variant in the bindings, if they list it.
    pub(crate) fn known(self) -> Option<Known> {
        // `END_ALL` is a sentinel whose number belongs to the next code that Kafka defines.
        let listed = RDKafkaRespErr::try_from(self.0).ok();
        listed.filter(|code| *code != RDKafkaRespErr::RD_KAFKA_RESP_ERR_END_ALL).map(Known::from)
    }
}

impl From<RDKafkaRespErr> for ErrorCode {
    fn from(code: RDKafkaRespErr) -> Self {
        Self(code as i32)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.known() {
            Some(known) => known.fmt(f),
            None => write!(f, "broker error code {}", self.0),
        }
    }
}
