//! `topic grow`, under load and beside a plain partition increase.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use rdkafka::{
    admin::{AdminOptions, NewPartitions},
    consumer::{BaseConsumer, Consumer},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use zms_core::verify::read_stamp;
use zms_integration_tests::{
    cli::{Operator, Repeating, admin, assert_contains, assert_found, block_on, check, client},
    deployment::{CLOSE_TIMEOUT, Deployment, Load, LoadProducer, Pace, Workload},
    guarantees::Check,
    services::Shared,
    wait::await_that,
};
use zms_sdk::{
    Delivery, Subscriber, Subscription, Zms,
    consumer::AssignmentStrategy,
    status::{PartitionView, PauseReason},
};

/// The number of further messages of each key that shows that sends continue.
const PROGRESS: u64 = 20;
const GROW: &str = "topic grow $T --partitions 5";
const RECORD: &str = "/zms/migration/$T";
/// The registration of a producer whose acknowledgements the test writes.
const SCRIPTED: &str = "/zms/topic/$T/scripted";

/// A topic with two partitions, and a group of the same name.
fn deployment() -> Deployment {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture
}

fn connect(fixture: &Deployment) -> Zms {
    let builder =
        Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().without_statistics();
    block_on(builder.connect()).unwrap()
}

fn record(fixture: &Deployment) -> Value {
    fixture.node(RECORD).and_then(|data| serde_json::from_str(&data).ok()).unwrap_or_default()
}

/// Waits until the increase is in `phase`, and lets the scripted producer acknowledge it.
fn acknowledge(fixture: &Deployment, phase: &str) {
    await_that(phase, || record(fixture)["phase"] == phase);
    let record = record(fixture);
    let ack = json!({ "id": record["id"], "round": record["round"], "phase": phase });
    fixture.register(SCRIPTED, &json!({ "proto": 5, "role": "producer", "ack": ack }).to_string());
}

/// Two producers that take turns with every key. Each sends after the other's message is acknowledged.
struct Producers {
    running: LoadProducer,
    handles: [Zms; 2],
}

impl Producers {
    fn start(fixture: &Deployment, load: &Load) -> Self {
        let handles = [connect(fixture), connect(fixture)];
        Self { running: block_on(load.start(&handles.each_ref())), handles }
    }

    fn await_more_rounds(&self) {
        block_on(self.running.until_progress(PROGRESS));
    }

    fn stop(self) {
        block_on(self.running.finish_without_failures());
        for zms in self.handles {
            block_on(zms.close(CLOSE_TIMEOUT)).unwrap();
        }
    }
}

/// The subscriptions of one group.
struct Group {
    members: Vec<(Subscription, Zms)>,
    workload: Workload,
}

impl Group {
    fn new(fixture: &Deployment, name: &str) -> Self {
        Self {
            members: Vec::new(),
            workload: Workload::named(&[&fixture.topic], &fixture.expand(name), Check::CLEAN),
        }
    }

    fn load(&self) -> Load {
        self.workload.load("alternating").keys(24).pace(Pace::Sequential { pause: Duration::ZERO })
    }

    fn join(&mut self, fixture: &Deployment, tune: impl Fn(Subscriber) -> Subscriber) {
        let zms = connect(fixture);
        let subscriber = tune(zms.subscribe(self.workload.group().as_str()));
        self.members.push((block_on(self.workload.attach_blocking(subscriber)), zms));
    }

    /// Two members that own one partition each, and do not consume partition 0.
    fn lagging(fixture: &Deployment, tune: impl Fn(Subscriber) -> Subscriber) -> Self {
        let mut group = Self::new(fixture, "$T");
        for _ in 0..2 {
            group.join(fixture, &tune);
        }
        group.members.iter().for_each(|(member, _)| member.pause_partitions(&[0]));
        await_that("each member has a partition", || {
            group.members.iter().all(|(member, _)| member.inspect().partitions.len() == 1)
        });
        group.await_paused(2, |view| view.partition == 1 || view.paused == Some(PauseReason::Requested));
        group
    }

    #[track_caller]
    fn await_paused(&self, count: usize, is_paused: impl Fn(&PartitionView) -> bool) {
        await_that("the partitions are assigned and paused", || {
            let views = self.members.iter().flat_map(|(member, _)| member.inspect().partitions);
            views.filter(&is_paused).count() == count
        });
    }

    /// Waits until every partition but the lagging one is at the barrier.
    #[track_caller]
    fn await_barrier(&self) {
        self.await_paused(4, |view| view.paused == Some(PauseReason::Barrier));
    }

    fn catch_up(&self) {
        self.members.iter().for_each(|(member, _)| member.resume_partitions(&[0]));
    }

    /// Waits until the group has handled every message, and stops it.
    fn stop(&self) {
        block_on(self.workload.until_all_handled());
        for (_, zms) in &self.members {
            block_on(zms.close(CLOSE_TIMEOUT)).unwrap();
        }
    }

    fn assert_handled_once_in_order(&self) {
        self.stop();
        block_on(self.workload.assert_handled_once());
    }
}

#[test]
fn a_lagging_group_keeps_the_order_of_every_key() {
    let fixture = deployment();
    fixture.done("group set $T --consume-from latest");
    fixture.done("group add $T-stopped --topic $T --consume-from earliest");
    fixture.done("group add $T-all --topic $T --consume-from earliest --broadcast true");
    let group = Group::lagging(&fixture, |subscriber| subscriber);
    let mut stopped = Group::new(&fixture, "$T-stopped");
    let mut broadcast = Group::new(&fixture, "$T-all");
    broadcast.join(&fixture, |subscriber| subscriber);
    broadcast.members[0].0.pause_partitions(&[0]);
    broadcast.await_paused(1, |view| view.paused == Some(PauseReason::Requested));
    let load =
        Producers::start(&fixture, &group.load().also_for(&broadcast.workload).also_for(&stopped.workload));
    load.await_more_rounds();

    let report = fixture.run(&format!("{GROW} -o json")).expect(0).json();
    assert_eq!(report["outcome"], "grown");
    load.await_more_rounds();
    group.await_barrier();
    broadcast.await_barrier();
    group.catch_up();
    load.await_more_rounds();
    load.stop();
    group.assert_handled_once_in_order();
    broadcast.catch_up();
    broadcast.assert_handled_once_in_order();

    stopped.join(&fixture, |subscriber| subscriber);
    stopped.assert_handled_once_in_order();
    assert_eq!(fixture.replicas(fixture.source()).len(), 5);
    assert_eq!(fixture.overrides(fixture.source()), [""; 0]);
    assert_eq!(fixture.run(&format!("{GROW} -o json")).expect(0).json()["outcome"], "unchanged");
}

#[test]
fn a_plain_increase_reorders_keys() {
    let fixture = deployment();
    let group = Group::lagging(&fixture, |it| it.property("topic.metadata.refresh.interval.ms", "1000"));
    let messages = group.load();
    let load = Producers::start(&fixture, &messages);
    load.await_more_rounds();
    let (admin, partitions) = (admin(fixture.source()), NewPartitions::new(&fixture.topic, 5));
    block_on(admin.create_partitions([&partitions], &AdminOptions::new())).unwrap().remove(0).unwrap();
    await_that("the partitions exist", || fixture.replicas(fixture.source()).len() == 5);

    // A new producer uses the partitions at once, and a running one at its next periodic refresh.
    load.stop();
    let load = Producers::start(&fixture, &messages);
    load.await_more_rounds();
    load.stop();
    await_that("a message overtakes those in partition 0", || {
        let handled = group.workload.recorder().deliveries();
        let is_first = |it: &&Delivery| matches!(read_stamp(it.payload().unwrap()), Some((_, 0)));
        let begun: BTreeSet<_> = handled.iter().filter(is_first).map(Delivery::key).collect();
        handled.iter().any(|it| !begun.contains(&it.key()))
    });
    group.catch_up();
    group.stop();
    let violations = group.workload.guarantees().verdict().unwrap_err();
    assert!(violations.contains("order of keys") && !violations.contains("no loss"), "{violations}");
    assert_contains(&violations, "first started after");
}

#[test]
fn a_killed_increase_is_resumed_and_the_topic_then_migrates() {
    let fixture = deployment();
    let group = Group::lagging(&fixture, |subscriber| subscriber);
    let load = Producers::start(&fixture, &group.load());
    load.await_more_rounds();

    fixture.register(SCRIPTED, r#"{"proto":5,"role":"producer"}"#);
    let mut killed = fixture.background(&format!("{GROW} --hold-limit 3s"));
    fixture.answer_until_paused(SCRIPTED);
    killed.signal(Signal::KILL);
    drop(killed);
    await_that("clients end the round", || record(&fixture)["phase"] == "prepare");
    load.await_more_rounds();
    assert_eq!(fixture.status()["mode"], "grow");
    assert_eq!(fixture.replicas(fixture.source()).len(), 2);
    assert_contains(&fixture.migrate("").expect(5).stderr, "must end first");
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(&report, "warning", &fixture.expand("topic $T"), "unfinished partition increase");

    fixture.unregister(SCRIPTED);
    assert_contains(&fixture.done(GROW), "were added on a");
    assert_contains(&fixture.done("migrate status $T"), "never migrated");
    load.await_more_rounds();
    group.await_barrier();

    let migration = fixture.start("");
    await_that("producers have cut over", || record(&fixture)["phase"] == "drain");
    load.await_more_rounds();
    group.catch_up();
    migration.wait().expect(0);
    assert_eq!(fixture.replicas(fixture.target()).len(), 5);

    let before = record(&fixture);
    let history = fixture.done("migrate history $T -o json");
    fixture.done("topic grow $T --partitions 7");
    load.await_more_rounds();
    load.stop();
    group.assert_handled_once_in_order();
    let after = record(&fixture);
    for field in ["id", "phase", "mode", "from", "to", "closed", "fences"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    assert_eq!(fixture.done("migrate history $T -o json"), history);
    assert_contains(fixture.done("migrate history $T").lines().last().unwrap(), "grown");
}

/// The group has one member for each topic, so its leader does not subscribe to one of the two.
#[test]
fn each_topic_of_a_group_grows_alone() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("topic create $T-other --cluster a --partitions 2 --register");
    let strategies =
        [("$T-range", AssignmentStrategy::Range), ("$T-sticky", AssignmentStrategy::CooperativeSticky)];
    let groups = strategies.map(|(name, strategy)| {
        fixture.done(&format!("group add {name} --topic $T,$T-other"));
        let mut group = Group::new(&fixture, name);
        group.join(&fixture, |subscriber| subscriber.assignment(strategy));
        group.members[0].0.pause_partitions(&[0]);
        group
    });
    for group in &groups {
        group.await_paused(2, |view| view.paused == Some(PauseReason::Requested));
    }
    let load = Producers::start(&fixture, &groups[0].load().also_for(&groups[1].workload));
    load.await_more_rounds();
    fixture.done(GROW);
    load.await_more_rounds();
    load.stop();
    groups[1].await_barrier();
    groups[0].await_barrier();
    fixture.done("topic grow $T-other --partitions 3");
    for group in groups {
        group.await_paused(8, |_| true);
        group.catch_up();
        group.assert_handled_once_in_order();
    }
}

#[test]
fn a_plan_names_what_cannot_keep_order() {
    let fixture = deployment();
    let plan = |code, flags: &str| fixture.run(&format!("{GROW} --plan -o json {flags}")).expect(code).json();
    check(&plan(0, ""), "pass", "from 2 to 5 partitions");
    for count in [1, 2] {
        let refused = fixture.run(&format!("topic grow $T --partitions {count}")).expect(5);
        assert_contains(&refused.stderr, "has 2 partitions");
    }
    fixture.run("topic grow nothing --partitions 3").expect(3);

    fixture.configure(fixture.source(), "cleanup.policy", "compact");
    fixture.register("/zms/topic/$T/java", "");
    fixture.register("/zms/consumergroup/$T/zms", "");
    let consumer: Arc<BaseConsumer> =
        Arc::new(client(fixture.source()).set("group.id", fixture.expand("$T-plain")).create().unwrap());
    consumer.subscribe(&[&fixture.topic]).unwrap();
    let member = Arc::clone(&consumer);
    let _polling = Repeating::every(Duration::from_millis(50), move || drop(member.poll(Duration::ZERO)));
    await_that("the plain consumer has joined", || consumer.assignment().unwrap().count() == 2);
    let blocked = plan(5, "");
    assert_eq!(check(&blocked, "block", "is compacted")["overrideFlag"], "--accept-uncompacted-keys");
    for words in ["java, a producer", "zms, a consumer", "-plain is not registered"] {
        assert_eq!(check(&blocked, "block", words)["overrideFlag"], "--accept-unordered-clients");
    }
    fixture.run(GROW).expect(5);
    assert_eq!((&record(&fixture)["grow"], fixture.replicas(fixture.source()).len()), (&Value::Null, 2));

    fixture.done(&format!("{GROW} --accept-unordered-clients --accept-uncompacted-keys --accept-loss"));
    await_that("the partitions exist", || fixture.replicas(fixture.source()).len() == 5);
}

#[test]
fn an_abort_and_a_refused_request_leave_the_topic_as_it_was() {
    let (cluster, fixture) = (Shared::authorized(), Deployment::of(Operator::new()));
    fixture.operator.add_cluster_as(fixture.user(), "a", cluster);
    cluster.create_topic(&fixture.topic, 2).unwrap();
    let acl = |operation: &str| fixture.expand(&format!("allow $U {operation} topic $T"));
    for operation in ["Write", "DescribeConfigs"] {
        cluster.acls().add(&acl(operation));
    }
    fixture.done("topic add $T --cluster a");
    assert_contains(&fixture.run(GROW).expect(5).stderr, &fixture.expand("Alter on topic $T"));
    assert_eq!(fixture.node(RECORD), None);

    cluster.acls().add(&acl("Alter"));
    fixture.register(SCRIPTED, r#"{"proto":5,"role":"producer"}"#);
    let aborted = fixture.background(GROW);
    await_that("the increase has started", || record(&fixture)["phase"] == "prepare");
    assert_contains(&fixture.done("migrate abort $T"), "has not grown");
    aborted.wait().expect(31);

    let refused = fixture.background(&format!("{GROW} --hold-limit 60s"));
    fixture.answer_until_paused(SCRIPTED);
    cluster.acls().remove(&acl("Alter"));
    acknowledge(&fixture, "fence");
    assert_contains(&refused.wait().expect(31).stderr, &fixture.expand("Alter on topic $T"));
    let ended = record(&fixture);
    assert_eq!((&ended["phase"], &ended["barriers"]), (&json!("idle"), &Value::Null));
    assert_eq!(fixture.replicas(cluster).len(), 2);
    fixture.produce("after\n");
}
