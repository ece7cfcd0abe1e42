//! Commands on `ZooKeeper` 3.4.

use zms_integration_tests::services::{Shared, ZooKeeperServer, ZooKeeperVersion, require_services};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions, port::Registry};

use crate::operator::{Ended, Operator};

fn run(operator: &Operator, line: &str) -> Ended {
    operator.run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn empty_nodes_left_by_a_crash_count_as_absent_and_are_reported() {
    if !require_services() {
        return;
    }
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    let operator = Operator { registry: server.connect_string() };
    let topic = Shared::unique("placeholders");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(&operator.registry)).await.unwrap();
        for path in [
            "cluster/a",
            "cluster/unused",
            "topic/$T",
            "topic/unused",
            "consumergroup/$T",
            "consumergroup/unused",
            "migration/unused",
            "migration/$T/offsets",
            "migration/$T/history",
            "migration/$T/g-$T",
            "migration/$T/g-unused",
            "migration/$T/g-upgrade-zmsctl-to-migrate-this-topic",
        ] {
            registry.create(&format!("/zms/{}", path.replace("$T", &topic)), "".into()).await.unwrap();
        }
    });
    let done = |line: &str| run(&operator, &line.replace("$T", &topic)).expect(0).stdout;

    done(&format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap()));
    done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    Shared::get().a().create_topic(&topic, 2).unwrap();
    let plan = run(&operator, "cluster drain a --to b --plan -o json");
    assert!(plan.stderr.contains(&format!("\"{topic}\"")), "the topic counts as unregistered: {plan:?}");
    done("topic add $T --cluster a");
    done("group add $T --topic $T");
    done("migrate status");
    done("verify --topic $T --group $T --count 10");
    done("topic migrate $T --to b --replica-lag 1s --linger 1s");
    assert_eq!(operator.json(&["group", "show", &topic, "-o", "json"])["cluster"], "b");

    assert_eq!(done("doctor").matches("the node is empty").count(), 3);
    for kind in ["group", "topic", "cluster"] {
        assert!(
            run(&operator, &format!("{kind} list -o json")).expect(7).stdout.contains("the node is empty")
        );
        done(&format!("{kind} remove unused"));
        assert!(!done(&format!("{kind} list")).contains("unused"));
    }
}

#[test]
fn sasl_works_and_a_wrong_password_is_named_as_a_possible_cause() {
    if !require_services() {
        return;
    }
    let server =
        ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).sasl("ops", "right").start().unwrap();
    let operator = Operator { registry: format!("{}/prod", server.connect_string()) };
    let bootstrap = Shared::get().a().bootstrap();
    run(&operator, &format!("--zk-sasl ops:right cluster add a --bootstrap {bootstrap}")).expect(0);
    run(&operator, "--zk-sasl ops:right topic add orders --cluster a").expect(0);
    let anonymous = run(&operator, "topic remove orders");
    assert!(anonymous.stderr.contains("no permission"), "{anonymous:?}");

    let refused = run(&operator, "--zk-sasl ops:mistaken --wait 3s topic list").expect(6);
    assert!(refused.stderr.contains("SASL password") && !refused.stderr.contains("mistaken"), "{refused:?}");
}
