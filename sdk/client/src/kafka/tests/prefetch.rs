//! A backlog that exceeds the budget passes between the member and its reader without a gap or a repeat.

use super::{
    super::{consumer::KafkaConsumer, tokens::TokenCache},
    undecodable::append_garbage,
    *,
};
use crate::engine::prefetch_budget::PrefetchBudget;

/// The records of one partition take more than the smallest budget.
const MESSAGES: usize = 20_000;
const BATCH: usize = 500;

struct SmallBudget;

impl AssignmentListener for SmallBudget {
    fn assigned(&self, _: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        partitions.iter().map(|partition| (*partition, Start::At(0))).collect()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}

    fn prefetch_budget(&self) -> Arc<PrefetchBudget> {
        Arc::new(PrefetchBudget::of_buffer(0))
    }
}

struct Backlog {
    cluster: MockCluster,
    consumer: KafkaConsumer,
    offsets: [Vec<usize>; 2],
    errors: Vec<EngineError>,
}

impl Backlog {
    /// Fills two partitions, and pauses partition 0 after its first records until the member has parked it.
    fn parked(properties: &[(&str, &str)]) -> Self {
        let cluster = cluster_with("orders", 2);
        let producer = producer(&cluster, &[("batch.num.messages", &BATCH.to_string())]);
        for partition in 0..2 {
            send_all(&*producer, numbered(partition, 0..MESSAGES));
        }
        let spec = consumer_spec(spec(&cluster), "orders", owned(properties));
        let consumer = KafkaConsumer::open(&spec, Arc::new(SmallBudget), &TokenCache::default()).unwrap();
        let mut backlog = Self { cluster, consumer, offsets: Default::default(), errors: Vec::new() };
        backlog.poll_until("the first records", |it| !it.offsets[0].is_empty());
        backlog.consumer.pause(&[0]);
        backlog.poll_until("the partition is parked", |it| it.consumer.prefetched(0).1);
        backlog
    }

    fn poll_until(&mut self, what: &str, mut reached: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !reached(self) {
            let counts = self.offsets.each_ref().map(Vec::len);
            assert!(Instant::now() < deadline, "{what}: {counts:?} {:?}", self.errors);
            let mut polled = Vec::new();
            self.errors.extend(self.consumer.poll(Duration::from_millis(20), 27, &mut polled).err());
            for record in polled.iter().flat_map(Records::iter) {
                assert_eq!(record.payload.unwrap(), record.offset.to_string().as_bytes());
                self.offsets[usize::try_from(record.partition).unwrap()]
                    .push(record.offset.try_into().unwrap());
            }
        }
    }

    /// Resumes partition 0, and expects every record of both partitions once.
    fn read_all(&mut self) {
        self.consumer.resume(&[0]);
        self.poll_until("all records", |it| it.offsets.iter().all(|offsets| offsets.len() >= MESSAGES));
        assert!(self.offsets.iter().all(|offsets| offsets.iter().copied().eq(0..MESSAGES)));
    }

    fn close(self) {
        Box::new(self.consumer).close();
    }
}

fn steady() -> Vec<(&'static str, &'static str)> {
    fast_and(&[("session.timeout.ms", "30000")])
}

#[test]
fn a_paused_partition_keeps_part_of_its_backlog_and_returns_to_the_member_after_it() {
    let mut backlog = Backlog::parked(&steady());
    backlog.poll_until("the other partition goes on", |it| it.offsets[1].len() == MESSAGES);
    assert!((1..MESSAGES * 3 / 4).contains(&backlog.consumer.prefetched(0).0));
    assert_eq!(backlog.consumer.fetch_position(0), None);
    backlog.read_all();
    backlog.poll_until("the member fetches again", |it| !it.consumer.prefetched(0).1);
    fill(&backlog.cluster, 0, MESSAGES..MESSAGES + 1);
    backlog.poll_until("a later record", |it| it.offsets[0].len() > MESSAGES);
    assert_eq!(backlog.offsets[0][MESSAGES..], [MESSAGES]);
    assert_eq!(backlog.consumer.known_end(0), (MESSAGES + 1).try_into().ok());
    backlog.close();
}

#[test]
fn a_seek_applies_to_a_parked_partition() {
    let mut backlog = Backlog::parked(&steady());
    backlog.offsets[0].clear();
    backlog.consumer.seek(0, Start::At((MESSAGES - 3).try_into().unwrap()), TIMEOUT).unwrap();
    backlog.consumer.resume(&[0]);
    backlog.poll_until("the last records", |it| it.offsets[0].len() >= 3);
    assert_eq!(backlog.offsets[0], [MESSAGES - 3, MESSAGES - 2, MESSAGES - 1]);
    backlog.close();
}

#[test]
fn a_backlog_stops_at_a_corrupt_batch() {
    let mut backlog = Backlog::parked(&steady());
    append_garbage(&backlog.cluster, 0);
    fill(&backlog.cluster, 0, MESSAGES + 1..MESSAGES + 5);
    backlog.read_all();
    backlog.poll_until("repeated errors", |it| it.errors.len() >= 3);
    assert!(backlog.errors.iter().all(|it| it.reason.contains(&format!("partition 0 at offset {MESSAGES}"))));
    assert_eq!(backlog.offsets[0].len(), MESSAGES);
    backlog.close();
}

#[test]
fn a_parked_partition_is_fetched_after_reassignment() {
    let mut backlog = Backlog::parked(&eager());
    let mut other = Member::join_with(&backlog.cluster, Listener::passive(), &eager());
    backlog.poll_until("the other member has its part", |_| {
        other.poll();
        other.listener.held().len() == 1
    });
    other.client.close();
    backlog.poll_until("the last record", |it| it.offsets[0].contains(&(MESSAGES - 1)));
    assert!(backlog.offsets[0].windows(2).all(|pair| pair[1] == pair[0] + 1 || pair[1] == 0));
    backlog.close();
}
