//! Replies as other releases give them, or may give them.

use std::{
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use serde_json::json;
use zms_integration_tests::{
    child,
    cli::{Operator, assert_contains, assert_found, check},
    proxy::{Proxy, RocketMqFrame},
    recorder::Recorder,
    services::{RocketMqCluster, RocketMqVersion, Shared},
    wait::{await_some, await_that, eventually},
};
use zms_sdk::{Message, status::Health};

use crate::site::{Site, join, migrate, prepare, shared};

const PULL: i64 = 11;

/// Renames a field of a JSON body or a broker's setting, which both removes a known one and adds a new one.
fn hide(response: &mut RocketMqFrame, name: &str) {
    response.replace(&format!("\"{name}\":"), &format!("\"{name}Renamed\":"));
    response.replace(&format!("{name}="), &format!("{name}Renamed="));
}

/// Removes what the clients can do without, and adds fields of every type.
fn disguise(request: i64, response: &mut RocketMqFrame) {
    let novelty = json!({ "list": [1.5, null], "flag": true });
    response.header["version"] = json!(null);
    response.header["novelty"] = novelty.clone();
    response.header["extFields"]["novelty"] = novelty.clone();
    let fields = response.header["extFields"].as_object_mut().unwrap();
    for name in ["minOffset", "maxOffset", "queueOffset"] {
        fields.remove(name);
    }
    if request == PULL {
        if !response.body.is_empty() {
            fields.remove("nextBeginOffset");
        }
        return;
    }
    for name in
        ["brokerVersion", "commitLogMaxOffset", "fileReservedTime", "timerWheelEnable", "topicSysFlag"]
    {
        hide(response, name);
    }
    for name in ["cluster", "clientAddr", "order", "subscriptionTable"] {
        response.replace(&format!("\"{name}\":"), &format!("\"{name}\":null,\"{name}Renamed\":"));
    }
    for table in ["table", "attributes"] {
        response.replace(&format!("\"{table}\":{{\""), &format!("\"{table}\":{{\"novelty\":{novelty},\""));
    }
}

#[test]
fn a_topic_grows_and_migrates_although_replies_lack_fields_and_have_new_ones() {
    prepare();
    let [name_server, _broker] =
        Proxy::for_rocketmq_cluster(shared(RocketMqVersion::Current), disguise).unwrap();
    let site = Site::new("rocketmq", &name_server.address());
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    let handled = Recorder::new();
    site.serve(async |zms| {
        let _subscription = join(&handled, zms.subscribe(name)).await;
        site.send(zms, 0..100).await;
        tokio::task::block_in_place(|| {
            operator.done(&["group", "lag", name]);
            operator.done(&["topic", "grow", name, "--partitions", "8"]);
        });
        site.send(zms, 100..200).await;
        tokio::task::block_in_place(|| {
            let plan = operator.json(&["topic", "migrate", name, "--to", "a", "--plan", "-o", "json"]);
            check(&plan, "unknown", "do not report what corresponds to retention.ms");
            migrate(operator, &site.topic(), "a");
        });
        assert_eq!(site.send(zms, 200..300).await[0].cluster.as_str(), "a");
        handled.at_least(300).await;
    });
    handled.assert_once(0..300);
    handled.assert_ordered();
}

#[test]
fn a_damaged_body_stops_its_queue_until_it_arrives_whole() {
    const PAYLOAD: &[u8] = b"100 cents";
    prepare();
    let is_damaging = Arc::new(AtomicBool::new(true));
    let of_proxy = Arc::clone(&is_damaging);
    let damage = move |request, response: &mut RocketMqFrame| {
        let found = response.body.windows(PAYLOAD.len()).position(|bytes| bytes == PAYLOAD);
        if let Some(at) = found.filter(|_| request == PULL && of_proxy.load(Ordering::SeqCst)) {
            response.body[at] = b'9';
        }
    };
    let [name_server, _broker] =
        Proxy::for_rocketmq_cluster(shared(RocketMqVersion::Current), damage).unwrap();
    let (site, handled) = (Site::new("rocketmq", &name_server.address()), Recorder::new());
    site.serve(async |zms| {
        let subscription = join(&handled, zms.subscribe(&site.name)).await;
        zms.send(&site.name, Message::new(PAYLOAD)).await.unwrap();
        eventually("the damage is reported", || {
            matches!(subscription.health(), Health::Failed { failure } if failure.reason.contains("checksum"))
        })
        .await;
        assert_eq!(handled.count_where(|_| true), 0);
        is_damaging.store(false, Ordering::SeqCst);
        handled.at_least(1).await;
        assert_eq!(handled.count_where(|it| it.payload() == Some(PAYLOAD)), 1);
    });
}

/// The shared cluster, behind proxies that hide one field at a time.
struct Forgetful {
    hidden: Arc<Mutex<Option<&'static str>>>,
    proxies: [Proxy; 2],
}

impl Forgetful {
    fn start() -> Self {
        prepare();
        let hidden = Arc::<Mutex<Option<&str>>>::default();
        let of_edits = Arc::clone(&hidden);
        let edit = move |_, response: &mut RocketMqFrame| {
            if let Some(name) = *of_edits.lock() {
                hide(response, name);
            }
        };
        Self { hidden, proxies: Proxy::for_rocketmq_cluster(shared(RocketMqVersion::Current), edit).unwrap() }
    }

    fn hide(&self, name: Option<&'static str>) {
        *self.hidden.lock() = name;
    }
}

#[test]
fn a_missing_fact_blocks_the_plans_that_need_it_and_doctor_reports_it() {
    let cluster = Forgetful::start();
    let site = Site::new("rocketmq", &cluster.proxies[0].address());
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    let on_kafka = operator.topic_and_group("2");
    let (leave, arrive) =
        (format!("topic migrate {name} --to a"), format!("topic migrate {on_kafka} --to r"));
    let grow = format!("topic grow {name} --partitions 8");
    let plan = |command: &str| operator.run_line(&format!("{command} --plan -o json"));
    let doctor = || operator.run_line("doctor --cluster r -o json").json();

    cluster.hide(Some("dispatchBehindBytes"));
    for command in [&leave, &arrive, &grow] {
        check(&plan(command).expect(5).json(), "block", "does not report dispatchBehindBytes");
    }
    assert_found(&doctor(), "error", "cluster r", "does not report dispatchBehindBytes");

    cluster.hide(Some("messageDelayLevel"));
    check(&plan(&leave).expect(5).json(), "block", "does not report messageDelayLevel");
    assert_found(&doctor(), "warning", "cluster r", "does not report messageDelayLevel");
    plan(&arrive).expect(0);
    plan(&grow).expect(0);

    cluster.hide(None);
    plan(&leave).expect(0);
}

#[test]
fn a_standby_is_protected_only_while_its_end_offsets_can_be_read() {
    let cluster = Forgetful::start();
    let site = Site::new("kafka", &Shared::get().a().bootstrap());
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&[
        "cluster",
        "add",
        "s",
        "--broker",
        "rocketmq",
        "--bootstrap",
        &cluster.proxies[0].address(),
    ]);
    let set_standby = || operator.run(&["topic", "set", name, "--standby", "s", "--wait", "60s"]);
    cluster.hide(Some("dispatchBehindBytes"));
    assert_contains(&set_standby().expect(5).stderr, "does not report dispatchBehindBytes");
    cluster.hide(None);
    set_standby().expect(0);

    let _controller = operator.background(&["serve", "--listen", "127.0.0.1:0", "--wait", "60s"]);
    let show = || operator.json(&["topic", "show", name, "-o", "json", "--wait", "60s"]);
    site.serve(async |zms| {
        site.send(zms, 0..10).await;
        tokio::task::block_in_place(|| {
            await_that("the topic is protected", || show()["failover"] == "protected");
            cluster.hide(Some("dispatchBehindBytes"));
            let shown = show();
            assert_eq!(shown["failover"], "unprotected");
            assert_contains(&shown.to_string(), "cannot read the end offsets");
            let doctor = operator.run(&["doctor", "--topic", name, "-o", "json"]).json();
            assert_found(&doctor, "error", &format!("topic {name}"), "cannot read the end offsets");
            cluster.hide(None);
            await_that("the topic is protected again", || show()["failover"] == "protected");
        });
    });
}

#[test]
fn listings_are_complete_and_leave_no_error_in_the_brokers_log() {
    prepare();
    for has_key in [false, true] {
        // A broker has more topics and groups of its own than fit into such a page.
        let builder = RocketMqCluster::builder(RocketMqVersion::Current).setting("splitMetadataSize", "3");
        let cluster =
            if has_key { builder.access_key("billing", "secret") } else { builder }.start().unwrap();
        let key = if has_key {
            " --property sasl.username=billing --property sasl.password=${env:KEY}"
        } else {
            ""
        };
        let add = format!("cluster add r --broker rocketmq --bootstrap {}{key}", cluster.bootstrap());
        let run = |operator: &Operator, line: &str| {
            child::run(operator.command(&line.split(' ').collect::<Vec<_>>()).env("KEY", "secret")).expect(0)
        };
        let (creator, importer) = (Operator::new(), Operator::new());
        for operator in [&creator, &importer] {
            run(operator, &add);
        }
        run(&creator, "topic create zebras --cluster r --partitions 1 --register --wait 60s");
        run(&creator, "group add zoo --topic zebras");
        assert_contains(&run(&importer, "cluster import r --plan").stdout, "zebras");

        // The broker logs in the background, so a further connection marks the end.
        let broker = &cluster.brokers()[0];
        let marker = TcpStream::connect(broker.address()).unwrap().local_addr().unwrap().to_string();
        let log = await_some("the broker logs the connection", || {
            Some(broker.remoting_log()).filter(|log| log.contains(&marker))
        });
        assert!(!log.contains("topicSeq") && !log.contains("groupSeq"), "{log}");
    }
}
