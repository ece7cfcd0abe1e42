//! A partition that stays paused frees its prefetched records and loses none.

use super::{
    super::{consumer::KafkaConsumer, tokens::TokenCache},
    *,
};

const MESSAGES: i64 = 3_000;
/// A queue without records may hold a few of librdkafka's control operations.
const CONTROL_OPS: usize = 10;

/// Partition 0 is full, and paused after its first few messages; partition 1 has as many messages.
struct Stuck {
    cluster: MockCluster,
    consumer: KafkaConsumer,
    offsets: BTreeMap<i32, Vec<i64>>,
}

impl Stuck {
    fn start() -> Self {
        let cluster = filled(2, usize::try_from(MESSAGES).unwrap());
        let mut properties = owned(&[("auto.offset.reset", "earliest")]);
        properties.extend(owned(&eager()));
        let spec = consumer_spec(spec(&cluster), "orders", properties);
        let on_assign: OnAssign = Box::new(|control, partitions| {
            control.pause(&[1]);
            partitions.iter().map(|partition| (*partition, Start::At(0))).collect()
        });
        let consumer =
            KafkaConsumer::open(&spec, Listener::starting(on_assign), &TokenCache::default()).unwrap();
        let mut stuck = Self { cluster, consumer, offsets: BTreeMap::new() };
        stuck.poll_until("the first messages", |stuck| stuck.count(0) > 0);
        stuck.consumer.pause(&[0]);
        stuck.consumer.resume(&[1]);
        stuck
    }

    fn count(&self, partition: i32) -> usize {
        self.offsets.get(&partition).map_or(0, Vec::len)
    }

    fn poll_until(&mut self, what: &str, mut reached: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !reached(self) {
            assert!(Instant::now() < deadline, "{what}: {} and {}", self.count(0), self.count(1));
            let mut polled = Vec::new();
            self.consumer.poll(Duration::from_millis(20), 7, &mut polled).unwrap();
            for record in polled.iter().flat_map(Records::iter) {
                self.offsets.entry(record.partition).or_default().push(record.offset);
            }
        }
    }

    fn park(&mut self) {
        self.poll_until("something is fetched ahead", |stuck| stuck.consumer.prefetched(0) > CONTROL_OPS);
        self.poll_until("it is given up", |stuck| stuck.consumer.prefetched(0) <= CONTROL_OPS);
    }

    fn end(self) -> BTreeMap<i32, Vec<i64>> {
        let Self { cluster, consumer, offsets } = self;
        Box::new(consumer).close();
        drop(cluster);
        offsets
    }
}

#[test]
fn a_parked_partition_discards_and_refetches_its_records() {
    let mut stuck = Stuck::start();
    stuck.park();
    let before = stuck.count(0);
    let all = usize::try_from(MESSAGES).unwrap();
    stuck.poll_until("the other partition goes on", |stuck| stuck.count(1) == all);
    assert_eq!(stuck.count(0), before);
    assert!(stuck.consumer.prefetched(0) <= CONTROL_OPS, "nothing is fetched again");
    stuck.consumer.resume(&[0]);
    stuck.poll_until("all", |stuck| stuck.count(0) >= all);
    let offsets = stuck.end();
    assert_eq!(offsets[&0], (0..MESSAGES).collect::<Vec<_>>());
    assert_eq!(offsets[&1], (0..MESSAGES).collect::<Vec<_>>());
}

#[test]
fn a_partition_that_is_paused_without_records_is_still_fetched() {
    let cluster = filled(2, 0);
    fill(&cluster, 0, 0..100);
    let on_assign: OnAssign = Box::new(|control, partitions| {
        control.pause(partitions);
        partitions.iter().map(|partition| (*partition, Start::At(0))).collect()
    });
    let properties = owned(&fast_and(&[("session.timeout.ms", "30000")]));
    let spec = consumer_spec(spec(&cluster), "orders", properties);
    let consumer = KafkaConsumer::open(&spec, Listener::starting(on_assign), &TokenCache::default()).unwrap();
    let mut stuck = Stuck { cluster, consumer, offsets: BTreeMap::new() };
    stuck.poll_until("both are fetched", |stuck| (0..2).all(|it| stuck.consumer.known_end(it).is_some()));
    stuck.park();
    fill(&stuck.cluster, 1, 0..100);
    stuck.poll_until("the other partition is fetched", |stuck| stuck.consumer.prefetched(1) > CONTROL_OPS);
    assert!(stuck.end().is_empty());
}

#[test]
fn a_seek_applies_to_a_parked_partition() {
    let mut stuck = Stuck::start();
    stuck.park();
    let before = stuck.count(0);
    stuck.consumer.seek(0, Start::At(MESSAGES - 3), TIMEOUT).unwrap();
    stuck.consumer.resume(&[0]);
    stuck.poll_until("the last messages", |stuck| stuck.count(0) >= before + 3);
    let offsets = stuck.end();
    assert_eq!(offsets[&0][before..], [MESSAGES - 3, MESSAGES - 2, MESSAGES - 1]);
}

#[test]
fn a_parked_partition_is_fetched_after_reassignment() {
    let mut stuck = Stuck::start();
    stuck.park();
    let before = stuck.count(0);
    let mut other = Member::join_with(&stuck.cluster, Listener::passive(), &eager());
    stuck.poll_until("the other member has its part", |_| {
        other.poll();
        other.listener.held().len() == 1
    });
    other.client.close();
    stuck.poll_until("all of it anew", |stuck| stuck.count(0) >= before + usize::try_from(MESSAGES).unwrap());
    stuck.end();
}
