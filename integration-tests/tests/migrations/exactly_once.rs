//! Takes `examples/exactly_once.rs` through faults and through every way in which a topic changes its log.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rusqlite::Connection;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use zms_integration_tests::{
    child::Background,
    cli::{Operator, QUICK, Repeating},
    deployment::Deployment,
    programs::built,
    proxy::RewritingProxy,
    services::Shared,
    wait::{TIMEOUT, await_that, block_on, eventually_within},
};
use zms_sdk::{Message, Zms};

const CUSTOMERS: i64 = 7;

/// An order's amount is its number.
#[derive(Default)]
struct Orders {
    sent: i64,
    ended: i64,
    acknowledged: BTreeSet<i64>,
    /// The first order that has an id. Before it, only the offsets prevent a second booking.
    first_with_id: Option<i64>,
}

struct Campaign {
    fixture: Deployment,
    directory: TempDir,
    orders: Arc<Mutex<Orders>>,
}

struct Member {
    process: Background,
    output: PathBuf,
}

impl Member {
    fn logs_begun(&self) -> usize {
        fs::read_to_string(&self.output).unwrap().lines().count()
    }
}

impl Campaign {
    fn start_member(&self) -> Member {
        let output = self.directory.path().join(Shared::unique("member"));
        let mut command = self.fixture.operator.program(built("exactly_once"));
        command.arg(self.directory.path().join("db")).arg(&self.fixture.topic);
        command.env("ZMS_STATE_DIR", self.directory.path()).env("ZMS_ZOOKEEPER_SESSION_TIMEOUT", "6s");
        command.stdout(fs::File::create(&output).unwrap()).stderr(std::process::Stdio::inherit());
        let member = Member { process: Background::start(&mut command), output };
        await_that("the member has partitions", || member.logs_begun() > 0);
        member
    }

    fn start_traffic(&self, zms: &Zms) -> Repeating {
        let (zms, topic, orders) = (zms.clone(), self.fixture.topic.clone(), Arc::clone(&self.orders));
        Repeating::every(Duration::from_millis(10), move || {
            let (number, has_id) = {
                let mut orders = orders.lock();
                orders.sent += 1;
                (orders.sent, orders.first_with_id.is_some())
            };
            let customer = (number % CUSTOMERS).to_string();
            let message =
                Message::json(&json!({"customer": customer, "cents": number})).unwrap().key(customer);
            let message = if has_id { message.id(number.to_string()) } else { message };
            let orders = Arc::clone(&orders);
            block_on(zms.send_with(&topic, message, move |result| {
                let mut orders = orders.lock();
                orders.ended += 1;
                orders.acknowledged.extend(result.map(|_| number));
            }));
        })
    }

    fn column(&self, query: &str) -> Vec<i64> {
        let database = Connection::open(self.directory.path().join("db")).unwrap();
        let mut query = database.prepare(query).unwrap();
        query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }

    fn booked(&self) -> Vec<i64> {
        self.column("SELECT cents FROM bookings ORDER BY rowid")
    }

    /// Waits until each customer has a booking of an order that is sent from now on.
    fn await_progress(&self, step: &str) {
        let before = self.orders.lock().sent;
        let query = format!("SELECT count(DISTINCT customer) FROM bookings WHERE cents > {before}");
        await_that(&format!("orders are booked after {step}"), || self.column(&query) == [CUSTOMERS]);
    }

    fn run(&self, line: &str) {
        self.fixture.done(line);
        self.await_progress(line);
    }
}

#[test]
fn the_example_books_every_order_once() {
    let (a, b) = (Shared::get().a(), Shared::get().b());
    let gateway = RewritingProxy::with_round_trip(&b.bootstrap(), Duration::ZERO).unwrap();
    let fixture = Deployment::between(Operator::new(), a, b);
    fixture.done(&format!("cluster add a --bootstrap {}", a.direct_bootstrap()));
    fixture.done(&format!("cluster add b --bootstrap {}", gateway.proxy().address()));
    fixture.done("topic create $T --cluster a --partitions 3 --register");
    fixture.done(
        "group add $T --topic $T --consumer session.timeout.ms=6000 --consumer heartbeat.interval.ms=500",
    );
    let zms =
        block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect()).unwrap();
    let campaign = Campaign { fixture, directory: TempDir::new().unwrap(), orders: Arc::default() };
    let traffic = campaign.start_traffic(&zms);
    let (steady, mut victim) = (campaign.start_member(), campaign.start_member());
    let replace = |victim: &mut Member| {
        victim.process.kill();
        *victim = campaign.start_member();
        campaign.await_progress("a crash");
    };
    campaign.await_progress("the start");
    replace(&mut victim);

    let before = steady.logs_begun();
    victim.process.signal(Signal::STOP);
    await_that("the other member takes over", || steady.logs_begun() > before);
    victim.process.signal(Signal::CONT);
    campaign.await_progress("a freeze");
    campaign.start_member().process.stop().expect(0);
    campaign.run("topic grow $T --partitions 4");

    // The copy cannot keep the order across the growth for a new group, and this test has none.
    campaign.run(&format!("topic migrate $T --to b --copy-history --accept-history-loss {QUICK}"));
    replace(&mut victim);
    campaign.run(&format!("topic migrate $T --to a {QUICK}"));
    campaign.run("topic retire $T --cluster b --accept-auto-creation --yes");
    campaign.run(&format!("topic migrate $T --to b {QUICK}"));

    let first_with_id = {
        let mut orders = campaign.orders.lock();
        let next = orders.sent + 1;
        *orders.first_with_id.insert(next)
    };
    campaign.await_progress("the first ids");
    // The source fails with a backlog, and returns while the group reads the standby.
    campaign.fixture.done("group set $T --suspend");
    let backlog = campaign.orders.lock().acknowledged.len() + 200;
    await_that("the source has a backlog", || campaign.orders.lock().acknowledged.len() > backlog);
    gateway.proxy().cut();
    campaign.fixture.done("group set $T --suspend false");
    let failover = campaign.fixture.background(&format!("topic migrate $T --to a --mode forced {QUICK}"));
    // A migration back starts a minute after the previous one.
    let is_on_a = || campaign.fixture.run("topic show $T -o json").json()["cluster"] == "a";
    block_on(eventually_within(2 * TIMEOUT, "the topic has failed over", is_on_a));
    campaign.await_progress("the failover");
    gateway.proxy().restore().unwrap();
    failover.wait().expect(0);
    replace(&mut victim);
    campaign.run(&format!("topic migrate $T --to b {QUICK}"));

    drop(traffic);
    block_on(zms.close(TIMEOUT)).unwrap();
    let orders = campaign.orders.lock();
    assert_eq!(orders.ended, orders.sent);
    await_that("every order is booked", || {
        orders.acknowledged.is_subset(&campaign.booked().into_iter().collect())
    });
    let booked = campaign.booked();
    assert_eq!(booked.iter().collect::<BTreeSet<_>>().len(), booked.len(), "an order is booked twice");
    let mut last = BTreeMap::new();
    for number in booked.into_iter().filter(|number| *number < first_with_id) {
        assert!(last.insert(number % CUSTOMERS, number) < Some(number), "order {number} is late");
    }
    let logs = campaign.column("SELECT count(DISTINCT substr(log, 1, 32)) FROM offsets");
    assert_eq!(logs, [3], "one copy on a, and two on b");
}
