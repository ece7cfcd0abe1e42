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

use super::{AssignmentTracker, StartOffsets, await_assignment, check_empty, commit, member_spec};
use crate::{
    engine::{ConsumerClient, EngineError, placeholder_member::StandbyMember},
    kafka::{
        admin::{
            KafkaAdmin,
            migration::queries::{group_members, partition_count},
        },
        consumer::KafkaConsumer,
        error::other,
        ffi::deadline,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct CommitRequest {
    action: BrokerAction,
    response: SyncSender<Result<(), EngineError>>,
}

struct PlaceholderMember {
    requests: SyncSender<CommitRequest>,
    thread: JoinHandle<()>,
}

pub(crate) fn join_as_placeholder(
    admin: &KafkaAdmin,
    topic: &TopicName,
    group: &GroupName,
    timeout: Duration,
) -> Result<Box<dyn StandbyMember>, EngineError> {
    let deadline = deadline(timeout);
    check_empty(admin, group, timeout)?;
    let monitor = KafkaAdmin::open(&admin.cluster, &admin.tokens).map_err(other)?;
    let partitions = partition_count(&monitor.existing_topic(topic, timeout)?);
    let mut spec = member_spec(admin, topic, group);
    spec.properties.push(("max.poll.interval.ms".to_owned(), "3600000".to_owned()));
    let assigned = Arc::new(AssignmentTracker::default());
    let mut member = KafkaConsumer::open(&spec, Arc::clone(&assigned) as _, &admin.tokens).map_err(other)?;
    if let Err(error) = await_assignment(&mut member, &assigned, partitions, deadline) {
        Box::new(member).close();
        return Err(error);
    }
    let (requests, received) = sync_channel(1);
    let thread = thread::Builder::new().name("zms-standby".to_owned()).spawn(move || {
        serve_while_alone(&monitor, &member, &spec.group, &received);
        Box::new(member).close();
    });
    Ok(Box::new(PlaceholderMember { requests, thread: thread.map_err(other)? }))
}

/// The member is not polled, so it never rejoins: it cannot take partitions from a consumer or commit beside one.
fn serve_while_alone(
    admin: &KafkaAdmin,
    member: &KafkaConsumer,
    group: &GroupName,
    requests: &Receiver<CommitRequest>,
) {
    while group_members(admin, group, None, Duration::from_secs(2)).is_ok_and(|members| members.count == 1) {
        match requests.recv_timeout(POLL_INTERVAL) {
            Ok(CommitRequest {
                action: BrokerAction::CommitAsMember { offsets, tag, aborted, .. },
                response,
            }) => {
                let deadline = deadline(BrokerAction::LIMIT);
                let start = StartOffsets { offsets: &offsets, tag: tag.as_ref(), aborted: &aborted };
                let _ = response.send(commit(member, &start, deadline));
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

impl StandbyMember for PlaceholderMember {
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
