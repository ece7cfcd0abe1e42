//! Restores a registry in which both releases have clients.

use zms_integration_tests::{
    cli::{Operator, QUICK, assert_contains},
    deployment::Deployment,
    services::{Shared, ZooKeeperServer},
    wait::await_that,
};

use crate::{
    clients::{Group, Producers},
    release::Release,
};

#[test]
fn earlier_clients_lose_nothing_in_a_repair_and_are_named_until_they_restart() {
    let zookeeper = ZooKeeperServer::start().unwrap();
    let deployment = Deployment::of(Operator { registry: zookeeper.connect_string() });
    for (name, cluster) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
        deployment.done(&format!("cluster add {name} --bootstrap {}", cluster.direct_bootstrap()));
    }
    deployment.create(Shared::get().a(), "--cluster a --register");
    deployment.done("group add $T --topic $T");
    let backup = zookeeper.back_up().unwrap();
    let group = Group::start(&deployment, "$T", &Release::BOTH);
    group.await_members(&deployment);
    let producers = Producers::start(&deployment);
    group.await_messages_from("a");
    Release::Previous.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    group.await_messages_from("b");

    zookeeper.restore(Some(&backup)).unwrap();
    let clients = || deployment.done("clients");
    await_that("every client has registered again", || {
        (clients().matches("keeps its route").count(), clients().matches("takes part").count()) == (2, 2)
    });
    let repaired = deployment.done("doctor --repair --yes");
    assert_eq!(repaired.matches("which is of an earlier version").count(), 2, "{repaired}");
    assert_eq!(clients().matches("unknown: restart it").count(), 2);
    for line in ["doctor", "topic migrate $T --to a --plan"] {
        assert_contains(&deployment.run(line).stdout, "too old to say whether it follows");
    }
    group.finish(&producers.finish());

    let restarted = Group::start(&deployment, "$T", &[Release::Previous]);
    restarted.await_members(&deployment);
    assert_contains(&deployment.done("clients --group $T"), "takes part");
    assert_contains(&Release::Previous.done(&deployment, "topic reopen $T --cluster a").stdout, "removed");
}
