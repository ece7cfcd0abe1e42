//! Copies a topic's committed records between Kafka clusters, exactly once.

mod partition;
mod reader;
mod session;
mod window;
mod writer;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::{
    metadata::{ClusterSpec, name::TopicName},
    migration::{CopyError, CopyOffsets, HistoryCopy, PartitionEnds},
};

use self::{
    reader::LogReader,
    session::CopySession,
    writer::{CODECS, LogWriter},
};
use super::queries::partition_ends;
use crate::{
    engine::{ClusterAdmin, EngineError, FailureKind, OpenError, migration::HistoryCopier},
    kafka::{
        admin::KafkaAdmin,
        error::{from_client_error, kind_of},
        ffi::{Client, ClientError, drop_in_background},
        tokens::TokenCache,
    },
};

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);
const MAX_TIMEOUTS: u32 = 4;

pub(crate) struct KafkaCopier {
    source: Endpoint,
    target: Endpoint,
    /// An index into [`CODECS`].
    codec: usize,
    session: Option<CopySession>,
}

impl KafkaCopier {
    pub(crate) fn new(
        topic: &TopicName,
        source: &ClusterSpec,
        target: &ClusterSpec,
        tokens: &TokenCache,
    ) -> Result<Self, OpenError> {
        let endpoint = |cluster| {
            KafkaAdmin::open(cluster, tokens).map(|admin| Endpoint {
                admin: Arc::new(admin),
                topic: topic.clone(),
                timeouts: 0,
            })
        };
        Ok(Self { source: endpoint(source)?, target: endpoint(target)?, codec: 0, session: None })
    }

    /// Runs `call`, and closes the session if it fails.
    fn in_session<T>(
        &mut self,
        call: impl FnOnce(&mut CopySession) -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        let session =
            self.session.as_mut().ok_or_else(|| CopyError::Interrupted("the copier is closed".to_owned()))?;
        let mut result = call(session);
        let failed_with = |kind| session.writer.failure == Some(kind);
        self.source.timeouts = MAX_TIMEOUTS.min(self.source.timeouts + u32::from(session.has_stalled()));
        self.target.timeouts =
            MAX_TIMEOUTS.min(self.target.timeouts + u32::from(failed_with(FailureKind::Unreachable)));
        if let Some((codec, _)) = CODECS.get(self.codec + 1).filter(|_| failed_with(FailureKind::TooLarge)) {
            self.codec += 1;
            result = Err(CopyError::Interrupted(format!(
                "a record is too large; switching to {codec} compression"
            )));
        }
        if result.is_err() {
            drop_in_background(self.session.take());
        }
        result
    }
}

impl HistoryCopier for KafkaCopier {
    fn check(&mut self) -> Result<(), CopyError> {
        let end = self.source.ends()?.first().map_or(0, |log| log.stable);
        LogReader::open(&self.source, &[])?.find_record([(0, end)].into())?;
        self.fence()
    }

    fn fence(&mut self) -> Result<(), CopyError> {
        self.session = None;
        LogWriter::open(&self.target, CODECS[0], None).map(drop)
    }

    fn open(&mut self, migration: &str) -> Result<CopyOffsets, CopyError> {
        self.session = None;
        let session = CopySession::open(&self.source, &self.target, migration, CODECS[self.codec])?;
        Ok(self.session.insert(session).offsets())
    }

    fn write(&mut self, until: &[i64], max_bytes: u64, max_time: Duration) -> Result<u64, CopyError> {
        self.in_session(|session| session.write(until, max_bytes, max_time))
    }

    fn commit(&mut self) -> Result<CopyOffsets, CopyError> {
        self.in_session(CopySession::commit)
    }

    fn deviations(&self) -> Vec<&'static str> {
        self.session.as_ref().map_or_default(CopySession::deviations)
    }
}

/// The topic on one of the two clusters.
#[derive(Clone)]
struct Endpoint {
    admin: Arc<KafkaAdmin>,
    topic: TopicName,
    /// The number of sessions that this cluster was too slow for, up to [`MAX_TIMEOUTS`].
    timeouts: u32,
}

impl Endpoint {
    fn ends(&self) -> Result<Vec<PartitionEnds>, CopyError> {
        partition_ends(&self.admin, &self.topic, TIMEOUT)
            .map_err(|error| self.error("listing offsets", &error))
    }

    fn settings(&self) -> Result<BTreeMap<String, String>, CopyError> {
        let settings = self.admin.topic_settings(&self.topic, TIMEOUT);
        settings.map_err(|error| self.error("describing the topic", &error))
    }

    fn confirm_identity(&self, client: &Client) -> Result<(), CopyError> {
        self.admin.confirm_identity(client, TIMEOUT).map_err(|error| self.error("connecting", &error))
    }

    /// Classifies an error and appends the fix, where one is known.
    fn client_error(&self, action: &str, error: &ClientError) -> CopyError {
        let id = HistoryCopy::group(&self.topic);
        let reason = from_client_error(error).reason;
        let fix = match error.code.known() {
            Some(Code::TransactionalIdAuthorizationFailed) => format!("grant Write on transactional id {id}"),
            Some(Code::GroupAuthorizationFailed) => format!("grant Read on group {id}"),
            Some(Code::TopicAuthorizationFailed) => {
                "grant Read on the topic, and on the target also Write".to_owned()
            }
            Some(Code::MessageSizeTooLarge) => "raise the topic's max.message.bytes".to_owned(),
            Some(Code::InvalidTimestamp) => "raise the topic's message.timestamp.*.max.ms".to_owned(),
            Some(Code::InvalidTransactionTimeout) => "raise transaction.max.timeout.ms to 60000".to_owned(),
            Some(Code::InvalidRecord | Code::InvalidMessage) => {
                "if the source has records without a key, set the target's cleanup.policy to delete"
                    .to_owned()
            }
            Some(Code::UnsupportedForMessageFormat) => "use message format 0.11 or later".to_owned(),
            Some(Code::BadMessage | Code::BadCompression | Code::NotImplemented) => {
                "the batch is corrupt, or this build lacks its compression codec".to_owned()
            }
            _ => return self.error(action, &EngineError { kind: kind_of(error.code), reason }),
        };
        self.error(action, &EngineError { kind: FailureKind::Rejected, reason: format!("{reason}; {fix}") })
    }

    fn error(&self, action: &str, error: &EngineError) -> CopyError {
        use FailureKind::{Denied, Rejected, TooLarge, Unsuited};
        let reason = format!("{action} on cluster {} failed: {error}", self.admin.cluster.name);
        match error.kind {
            Denied | Rejected | TooLarge | Unsuited => CopyError::Refused(reason),
            _ => CopyError::Interrupted(reason),
        }
    }
}

fn unexpected_offsets(partition: i32) -> CopyError {
    CopyError::Interrupted(format!("partition {partition} of the target has unexpected offsets"))
}
