//! Takes the examples of the pages on pipelines and tables through faults and migrations.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use rusqlite::Connection;
use serde_json::json;
use tempfile::TempDir;
use zms_integration_tests::{
    child::Background,
    cli::{Operator, QUICK, Repeating},
    deployment::Deployment,
    documents::scripts,
    kafka::read_topic,
    programs::built,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::{Message, Zms};

const CUSTOMERS: i64 = 7;

/// Orders in `$T` become items in `$T-items`. The amounts of order `n` are `2n` and `2n + 1`.
struct Campaign {
    fixture: Deployment,
    directory: TempDir,
    sent: Arc<AtomicI64>,
}

impl Campaign {
    /// Each program prints a line once it has joined its group.
    fn start(&self, program: &str, arguments: [String; 2]) -> Background {
        let output = self.directory.path().join(Shared::unique(program));
        let mut command = self.fixture.operator.program(built(program));
        command.args(arguments).env("ZMS_STATE_DIR", self.directory.path());
        command.env("ZMS_ZOOKEEPER_SESSION_TIMEOUT", "6s");
        let process =
            Background::start(command.stdout(fs::File::create(&output).unwrap()).stderr(Stdio::inherit()));
        await_that("the member has joined", || fs::metadata(&output).unwrap().len() > 0);
        process
    }

    fn start_splitter(&self) -> Background {
        self.start("pipeline", ["$T", "$T-items"].map(|name| self.fixture.expand(name)))
    }

    fn start_bookkeeper(&self) -> Background {
        let database = self.directory.path().join("db").display().to_string();
        self.start("exactly_once", [database, self.fixture.expand("$T-items")])
    }

    /// The orders have no ids, so those of the items follow from logs and offsets.
    fn start_traffic(&self, zms: &Zms) -> Repeating {
        let (zms, topic, sent) = (zms.clone(), self.fixture.topic.clone(), Arc::clone(&self.sent));
        Repeating::every(Duration::from_millis(10), move || {
            let number = sent.fetch_add(1, SeqCst);
            let customer = (number % CUSTOMERS).to_string();
            let order = json!({"customer": customer, "items": [2 * number, 2 * number + 1]});
            block_on(zms.send(&topic, Message::json(&order).unwrap().key(customer))).unwrap();
        })
    }

    fn booked(&self) -> Vec<i64> {
        let database = Connection::open(self.directory.path().join("db")).unwrap();
        let mut query = database.prepare("SELECT cents FROM bookings ORDER BY rowid").unwrap();
        query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }

    /// Waits until each customer has a booking of an order that is sent from now on.
    fn await_progress(&self, step: &str) {
        let before = self.sent.load(SeqCst);
        await_that(&format!("orders are booked after {step}"), || {
            let orders = self.booked().into_iter().map(|cents| cents / 2).filter(|order| *order >= before);
            orders.map(|order| order % CUSTOMERS).collect::<BTreeSet<_>>() == (0..CUSTOMERS).collect()
        });
    }
}

#[test]
fn a_pipeline_of_two_stages_books_each_item_once() {
    let (a, b) = (Shared::get().a(), Shared::get().b());
    let fixture = Deployment::between(Operator::with_clusters(), a, b);
    for topic in ["$T", "$T-items"] {
        fixture.done(&format!("topic create {topic} --cluster a --partitions 3 --register"));
        fixture.done(&format!(
            "group add {topic} --topic {topic} --consumer session.timeout.ms=6000 --consumer heartbeat.interval.ms=500"
        ));
    }
    let zms =
        block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect()).unwrap();
    let campaign = Campaign { fixture, directory: TempDir::new().unwrap(), sent: Arc::default() };
    let traffic = campaign.start_traffic(&zms);
    let (_steady, mut splitter, mut bookkeeper) =
        (campaign.start_splitter(), campaign.start_splitter(), campaign.start_bookkeeper());
    campaign.await_progress("the start");
    campaign.start_splitter().stop().expect(0);
    campaign.await_progress("two rebalances");

    for topic in ["$T-items", "$T"] {
        splitter.kill();
        let migration = campaign.fixture.background(&format!("topic migrate {topic} --to b {QUICK}"));
        splitter = campaign.start_splitter();
        migration.wait().expect(0);
        campaign.await_progress("a crash and a migration");
    }
    splitter.kill();
    bookkeeper.kill();
    let _successors = (campaign.start_splitter(), campaign.start_bookkeeper());
    campaign.await_progress("a crash of both stages");

    drop(traffic);
    block_on(zms.close(TIMEOUT)).unwrap();
    let items = Vec::from_iter(0..2 * campaign.sent.load(SeqCst));
    await_that("every item is booked", || campaign.booked().len() >= items.len());
    let mut booked = campaign.booked();
    let mut last = BTreeMap::new();
    for cents in &booked {
        assert!(
            last.insert(cents / 2 % CUSTOMERS, *cents) < Some(*cents),
            "item {cents} is late or repeated"
        );
    }
    booked.sort_unstable();
    assert_eq!(booked, items);
    let output = campaign.fixture.expand("$T-items");
    let stored: usize =
        [a, b].iter().flat_map(|it| read_topic(it, &output).into_values()).map(|it| it.len()).sum();
    assert!(stored > items.len(), "no crash has repeated an output, so the ids were not put to the test");
}

#[test]
fn the_table_example_runs_as_its_page_shows() {
    let source = KafkaCluster::start(1).unwrap();
    let operator = Operator::new();
    operator.done(&["cluster", "add", "a", "--bootstrap", &source.bootstrap()]);
    let [script] = &scripts("docs/tables.md")[..] else { panic!() };
    let script = script.replace("cargo run --bin table", built("table").to_str().unwrap());
    let printed = operator.paste(&script).expect(0).stdout;
    assert_eq!(printed.lines().last(), script.trim().rsplit_once("prints: ").map(|(_, table)| table));
}
