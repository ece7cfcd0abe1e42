use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
};

use zms_core::{
    consumer::{
        start_offset::StartOffset,
        tracker::{Completed, Delivered},
    },
    metadata::name::{ClusterName, GroupName, TopicName},
};

use super::*;
use crate::{
    consumer::{
        handler::delivery::Origin,
        options::offset_store::OffsetStores,
        partition::{
            assigned::SubscriptionShared, history::AssignmentHistory, pauses::Pauses,
            start_offset::StartOffsetPolicy,
        },
        status::counts::Gauge,
    },
    engine::{AssignmentListener, LogRange, Records, Start},
};

const HOUR: Duration = Duration::from_secs(3600);

/// A broker with one partition of 100 records.
#[derive(Default)]
struct Broker {
    stored: BTreeMap<i32, CommittedOffset>,
    /// All offsets that were ever stored.
    history: Vec<i64>,
    failures: VecDeque<FailureKind>,
    /// Commits with longer metadata are rejected.
    max_metadata_len: Option<usize>,
    /// Withholds the responses to asynchronous commits.
    mute: bool,
    begun: usize,
    response: Option<Result<(), EngineError>>,
}

impl Broker {
    fn commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let failure = |kind| Err(EngineError { kind, reason: format!("scripted: {kind:?}") });
        if let Some(kind) = self.failures.pop_front() {
            return failure(kind);
        }
        if offsets.iter().any(|p| self.max_metadata_len.is_some_and(|longest| p.metadata.len() > longest)) {
            return failure(FailureKind::TooLarge);
        }
        self.history.extend(offsets.iter().map(|position| position.offset));
        self.stored.extend(offsets.iter().map(|position| (position.partition, position.clone())));
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Client(Arc<Mutex<Broker>>);

impl Client {
    fn broker<T>(&self, ask: impl FnOnce(&mut Broker) -> T) -> T {
        ask(&mut self.0.lock().unwrap())
    }

    fn stored(&self) -> Option<CommittedOffset> {
        self.broker(|broker| broker.stored.get(&0).cloned())
    }
}

impl ConsumerControl for Client {
    fn pause(&self, _: &[i32]) {}
    fn resume(&self, _: &[i32]) {}
    fn seek(&self, _: i32, _: Start, _: Duration) -> Result<(), EngineError> {
        unreachable!("nothing moves back")
    }
    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        self.broker(|broker| broker.commit(offsets))
    }
    fn committed(&self, _: &[i32], _: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        Ok(self.broker(|broker| broker.stored.values().cloned().collect()))
    }
    fn log_ranges(&self, partitions: &[i32], _: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        Ok(partitions.iter().map(|partition| (*partition, LogRange { low: 0, high: 100 })).collect())
    }
    fn offsets_for_times(
        &self,
        _: &[i32],
        _: i64,
        _: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        unreachable!("no time is a start")
    }
}

impl ConsumerClient for Client {
    fn poll(&mut self, _: Duration, _: usize, _: &mut Vec<Records>) -> Result<(), EngineError> {
        unreachable!("the test hands over what is delivered")
    }
    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        self.broker(|broker| {
            broker.begun += 1;
            broker.response = Some(broker.commit(offsets));
        });
        Ok(())
    }
    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        self.broker(|broker| if broker.mute { None } else { broker.response.take() })
    }
    fn assign(&mut self, _: &[i32]) -> Result<(), EngineError> {
        unreachable!("the group assigns")
    }
    fn partitions(&self, _: Duration) -> Result<i32, EngineError> {
        unreachable!("the group assigns")
    }
    fn close(self: Box<Self>) {}
}

/// Returns a member that has just been assigned partition 0.
fn member(client: &Client) -> AssignedPartitions {
    let shared = SubscriptionShared {
        stats: Arc::default(),
        gauge: Arc::<Gauge>::default(),
        epochs: 0.into(),
        drain_limit: Duration::ZERO,
        pauses: Pauses::default(),
        offset_stores: OffsetStores::default(),
        tags: None,
        began: Instant::now(),
        history: AssignmentHistory::default(),
    };
    let origin = Origin {
        group: GroupName::new("billing").unwrap(),
        cluster: ClusterName::new("a").unwrap(),
        topic: TopicName::new("orders").unwrap(),
    };
    let assigned =
        AssignedPartitions::new(Arc::new(origin), Arc::new(shared), StartOffsetPolicy::default(), HOUR);
    assigned.assigned(client, &[0]);
    assigned
}

/// Delivers `offsets` and returns those that must be handled.
fn deliver(member: &AssignedPartitions, offsets: std::ops::Range<i64>) -> Vec<i64> {
    let assignment = &member.assignments()[0];
    offsets
        .filter(|offset| assignment.progress().tracker.deliver(*offset, 1, 0) == Delivered::Accepted)
        .collect()
}

fn handle(member: &AssignedPartitions, offsets: impl IntoIterator<Item = i64>) {
    let assignment = &member.assignments()[0];
    for offset in offsets {
        assert_eq!(assignment.begin().unwrap().complete(offset), Completed::Counted);
    }
}

fn commit(member: &AssignedPartitions, client: &Client) -> Result<(), EngineError> {
    member.committer.commit(client, &member.assignments())
}

#[test]
fn a_late_start_offset_does_not_undo_a_seek() {
    let client = Client::default();
    let member = member(&client);
    deliver(&member, 0..3);
    member.start_late(BTreeMap::from([(0, StartOffset::uncommitted(50))]));
    assert_eq!(member.assignments()[0].progress().tracker.next(), 3);
}

#[test]
fn after_a_crash_only_what_was_not_done_at_the_last_commit_is_handled() {
    let client = Client::default();
    let first = member(&client);
    deliver(&first, 0..10);
    handle(&first, [2, 5, 0, 9]);
    commit(&first, &client).unwrap();
    handle(&first, [7]);

    let second = member(&client);
    assert_eq!(deliver(&second, 1..10), [1, 3, 4, 6, 7, 8]);
    handle(&second, [8, 1]);
    commit(&second, &client).unwrap();

    let third = member(&client);
    assert_eq!(third.assignments()[0].progress().tracker.position(), 3);
    assert_eq!(deliver(&third, 3..10), [3, 4, 6, 7]);
    handle(&third, [7, 4, 6, 3]);
    commit(&third, &client).unwrap();
    let end = CommittedOffset { partition: 0, offset: 10, metadata: String::new() };
    assert_eq!(client.stored(), Some(end));
}

#[test]
fn a_revocation_commits_done_offsets_for_the_next_owner() {
    let client = Client::default();
    let first = member(&client);
    deliver(&first, 0..6);
    handle(&first, [1, 4]);
    first.revoked(&client, &[0], false);
    assert_eq!(deliver(&member(&client), 0..6), [0, 2, 3, 5]);
}

#[test]
fn nothing_is_committed_without_progress() {
    let client = Client::default();
    let first = member(&client);
    deliver(&first, 0..6);
    handle(&first, [1, 4]);
    commit(&first, &client).unwrap();
    let second = member(&client);
    deliver(&second, 0..6);
    commit(&second, &client).unwrap();
    assert_eq!(
        client.broker(|broker| broker.history.clone()),
        [0, 0],
        "the start, and the two done above it"
    );
}

#[test]
fn oversized_metadata_falls_back_to_plain_offsets_immediately() {
    let client = Client::default();
    client.broker(|broker| broker.max_metadata_len = Some(10));
    let first = member(&client);
    deliver(&first, 0..6);
    handle(&first, [0, 3]);
    commit(&first, &client).unwrap();
    assert_eq!(client.stored().map(|p| (p.offset, p.metadata)), Some((1, String::new())));
    handle(&first, [4]);
    commit(&first, &client).unwrap();
    assert_eq!(first.shared.stats.commit_failures.value(), 1);
    assert_eq!(deliver(&member(&client), 1..6), [1, 2, 3, 4, 5]);
}

#[test]
fn one_async_commit_is_in_flight_and_the_next_has_the_latest_offsets() {
    let mut client = Client::default();
    let first = member(&client);
    let mut scheduler = CommitScheduler::new(Instant::now());
    deliver(&first, 0..10);
    handle(&first, [0]);
    client.broker(|broker| broker.mute = true);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    handle(&first, [1, 2]);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker(|broker| broker.begun), 1);

    client.broker(|broker| broker.mute = false);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker(|broker| broker.history.clone()), [0, 1, 3]);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker(|broker| broker.begun), 2, "nothing is due");
}

#[test]
fn a_failed_or_timed_out_commit_is_followed_by_the_latest_offsets() {
    let mut client = Client::default();
    let first = member(&client);
    deliver(&first, 0..10);
    handle(&first, [0, 5]);
    client.broker(|broker| broker.failures.push_back(FailureKind::Superseded));
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    assert_eq!((first.shared.stats.commit_failures.value(), client.stored().unwrap().offset), (1, 0));

    client.broker(|broker| broker.mute = true);
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    scheduler.in_flight.as_mut().unwrap().deadline = Instant::now();
    scheduler.poll_response(&mut client, &first, HOUR);
    assert_eq!(first.shared.stats.commit_failures.value(), 2);
    assert_eq!(
        first.assignments()[0].progress().tracker.committed(),
        Some(0),
        "the commit was not acknowledged"
    );

    client.broker(|broker| broker.mute = false);
    handle(&first, [1]);
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    assert_eq!(first.assignments()[0].progress().tracker.committed(), Some(2));
    assert!(client.broker(|broker| broker.history.is_sorted()));
    assert_eq!(deliver(&member(&client), 2..8), [2, 3, 4, 6, 7]);
}

#[test]
fn an_unchanged_offset_is_committed_again_with_its_metadata_whatever_the_commit_interval() {
    let mut client = Client::default();
    let first = member(&client);
    deliver(&first, 0..6);
    handle(&first, [0, 4]);
    commit(&first, &client).unwrap();
    let second = member(&client);
    let expired = client.broker(|broker| broker.stored.remove(&0));
    let mut scheduler = CommitScheduler::new(Instant::now() + HOUR);
    scheduler.refresh_at = Instant::now();
    scheduler.tick(&mut client, &second, HOUR);
    scheduler.tick(&mut client, &second, HOUR);
    assert_eq!((client.stored(), client.broker(|broker| broker.begun)), (expired, 1));
}
