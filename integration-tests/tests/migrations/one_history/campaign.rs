//! Changes a topic's cluster and partitions in a random order, and starts readers of each kind in between.

use std::{env, time::Duration};

use zms_integration_tests::{
    cli::QUICK,
    recorder::Recorder,
    wait::{TIMEOUT, await_that, block_on, eventually_within},
};
use zms_sdk::consumer::ConsumeFrom;

use super::{
    stored_offsets::{Rows, serve},
    topic::{Reader, Topic},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Migration,
    Switch,
    Growth,
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Group,
    Reset,
    Broadcast,
    Standalone,
    StoredOffsets,
}

const KINDS: [Kind; 5] = [Kind::Group, Kind::Reset, Kind::Broadcast, Kind::Standalone, Kind::StoredOffsets];

struct Campaign {
    topic: Topic,
    random: fastrand::Rng,
    home: &'static str,
    /// Whether the last change has left a write fence on the other cluster.
    has_fenced: bool,
    /// The points at which a reader can start: the number of a message, and a time just before it.
    starts: Vec<(usize, i64)>,
    groups: Vec<String>,
    /// Each reader with its first message, and whether it has run during a failover.
    readers: Vec<(Kind, Reader, usize, bool)>,
}

impl Campaign {
    fn send(&mut self) {
        self.starts.push((self.topic.sent(), Topic::now()));
        self.topic.send(self.random.usize(8..20));
    }

    fn change(&mut self, change: Change) {
        let (topic, to) = (&self.topic, if self.home == "a" { "b" } else { "a" });
        match change {
            Change::Migration => topic.migrate(to, ""),
            Change::Switch => {
                if self.has_fenced {
                    topic.fixture.done(&format!("topic reopen $T --cluster {to}"));
                }
                topic.switch(to);
                for group in &self.groups {
                    topic.fixture.done(&format!("group set {group} --cluster {to}"));
                }
                // A migration would find a member that is still on its target.
                let is_there = |reader: &Reader| reader.subscription.inspect().cluster.as_str() == to;
                await_that("the readers have switched", || self.readers.iter().all(|it| is_there(&it.1)));
            }
            Change::Growth => {
                topic.fixture.done("topic grow $T --partitions 3");
                return;
            }
            Change::Failover => {
                self.readers.iter_mut().for_each(|reader| reader.3 = true);
                let failover =
                    topic.fixture.background(&format!("topic migrate $T --to {to} --mode forced {QUICK}"));
                failover.wait_within(4 * TIMEOUT).expect(0);
            }
        }
        (self.home, self.has_fenced) = (to, change != Change::Switch);
    }

    fn start_reader(&mut self, kind: Kind) {
        let (topic, group) = (&self.topic, format!("$T-{}", self.readers.len()));
        let name = topic.fixture.expand(&group);
        let (first, time) = match kind {
            Kind::Group | Kind::StoredOffsets => self.starts[0],
            _ => self.starts[self.random.usize(..self.starts.len())],
        };
        if kind != Kind::Standalone {
            topic
                .fixture
                .done(&format!("group add {group} --topic $T --broadcast {}", kind == Kind::Broadcast));
            self.groups.push(group.clone());
        }
        if kind == Kind::Reset {
            topic.fixture.done(&format!("group reset-offsets {group} --to timestamp:{time}"));
        }
        let from = ConsumeFrom::Timestamp(time);
        let reader = match kind {
            Kind::Group | Kind::Reset => topic.read(|zms, _| zms.subscribe(&name)),
            Kind::Broadcast => topic.read(|zms, _| zms.subscribe(&name).consume_from(from)),
            Kind::Standalone => topic.read(|zms, topic| zms.standalone(topic).consume_from(from)),
            Kind::StoredOffsets => serve(topic, &group, &Rows::new()),
        };
        println!("{kind:?} starts at {first} of {}", topic.sent());
        self.readers.push((kind, reader, first, false));
    }

    fn await_readers(&self) {
        for (kind, reader, first, _) in &self.readers {
            let has_all = || reader.calls.finished().len() >= self.topic.sent() - first;
            block_on(eventually_within(
                TIMEOUT + Duration::from_secs(60),
                &format!("{kind:?} has everything"),
                has_all,
            ));
        }
    }
}

#[test]
fn every_reader_gets_exactly_the_records_from_its_start() {
    let seed = env::var("ZMS_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("ZMS_SEED={seed}");
    let (topic, mut random) = (Topic::new(""), fastrand::Rng::with_seed(seed));
    // A topic cannot move to a copy with fewer partitions.
    topic.fixture.done("topic create $T --cluster b --partitions 3");
    let mut changes = [Change::Migration, Change::Switch, Change::Failover, Change::Switch];
    random.shuffle(&mut changes);
    let mut campaign = Campaign {
        topic,
        random,
        home: "a",
        has_fenced: false,
        starts: Vec::new(),
        groups: Vec::new(),
        readers: Vec::new(),
    };
    campaign.send();
    for change in [Change::Growth].into_iter().chain(changes) {
        let kind = *campaign.random.choice(&KINDS).unwrap();
        campaign.start_reader(kind);
        // The plan of a migration refuses a group whose consumers have not registered yet.
        campaign.await_readers();
        campaign.send();
        println!("{change:?} at {}", campaign.topic.sent());
        campaign.change(change);
        campaign.send();
    }
    for kind in KINDS {
        campaign.start_reader(kind);
    }
    campaign.await_readers();
    for (kind, reader, first, has_failed_over) in campaign.readers {
        println!("checking {kind:?} from {first}");
        let calls: Recorder = reader.stop();
        calls.assert_once(first..campaign.topic.sent());
        if !has_failed_over {
            calls.assert_ordered();
        }
    }
}
