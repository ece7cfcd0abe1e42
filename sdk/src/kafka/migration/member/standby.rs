//! A member that keeps a group from being empty until its consumers arrive.

use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::BrokerAction,
};

use super::{Assigned, KafkaConsumer, KafkaMoves, busy, commit, deadline, failure, joined};
use crate::engine::{ConsumerClient, EngineError, FailureKind, standby::StandbyMember};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct CommitRequest {
    action: BrokerAction,
    response: SyncSender<Result<(), EngineError>>,
}

struct Standby {
    requests: SyncSender<CommitRequest>,
    thread: JoinHandle<()>,
}

impl KafkaMoves {
    pub(in crate::kafka::migration) fn join_as_standby(
        &self,
        topic: &TopicName,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Box<dyn StandbyMember>, EngineError> {
        let deadline = deadline(timeout);
        let others = self.members(group, timeout)?;
        if others.count > 0 {
            return Err(busy(group, &others.names));
        }
        let cluster = Self::open(&self.cluster, &self.tokens).map_err(other)?;
        let partitions = super::super::count(&cluster.admin.known(topic, timeout)?);
        let mut spec = self.member_of(topic, group);
        spec.properties.push(("max.poll.interval.ms".to_owned(), "3600000".to_owned()));
        let assigned = Arc::new(Assigned::default());
        let mut member =
            KafkaConsumer::open(&spec, Arc::clone(&assigned) as _, &self.tokens).map_err(other)?;
        if let Err(error) = joined(&mut member, &assigned, (partitions, deadline)) {
            Box::new(member).close();
            return Err(error);
        }
        let (requests, received) = sync_channel(1);
        let thread = thread::Builder::new().name("zms-standby".to_owned()).spawn(move || {
            cluster.serve_while_alone(&member, &spec.group, &received);
            Box::new(member).close();
        });
        Ok(Box::new(Standby { requests, thread: thread.map_err(other)? }))
    }

    /// The member is not polled, so it never rejoins: it cannot take partitions from a consumer or commit beside one.
    fn serve_while_alone(
        &self,
        member: &KafkaConsumer,
        group: &GroupName,
        requests: &Receiver<CommitRequest>,
    ) {
        while self.members(group, Duration::from_secs(2)).is_ok_and(|members| members.count == 1) {
            match requests.recv_timeout(POLL_INTERVAL) {
                Ok(CommitRequest {
                    action: BrokerAction::CommitAsMember { offsets, tag, aborted, .. },
                    response,
                }) => {
                    let deadline = deadline(BrokerAction::LIMIT);
                    let _ = response.send(commit(member, &offsets, (tag.as_ref(), &aborted), deadline));
                }
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

impl StandbyMember for Standby {
    fn commit(&self, action: BrokerAction) -> Result<(), EngineError> {
        let (response, outcome) = sync_channel(1);
        self.requests.send(CommitRequest { action, response }).map_err(other)?;
        outcome.recv().map_err(other)?
    }

    fn leave(self: Box<Self>) {
        drop(self.requests);
        let _ = self.thread.join();
    }
}

fn other(error: impl std::error::Error) -> EngineError {
    failure(FailureKind::Other, error.to_string())
}
