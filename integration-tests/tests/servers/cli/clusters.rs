//! `cluster set` and `cluster remove` break no client and hide no record.

use zms_integration_tests::{
    cli::{assert_contains, deployment},
    deployment::Deployment,
    kafka::{PlainRecord, write_records},
    proxy::Proxy,
    services::Shared,
};

#[test]
fn an_address_or_credentials_that_do_not_work_are_stored_only_if_forced() {
    let (fixture, shared) = (deployment(""), Shared::get());
    let dead = Proxy::start(shared.zookeeper().port()).unwrap();
    dead.cut();
    let before = fixture.done("cluster show a");
    for change in [
        format!("--bootstrap {}", dead.address()),
        format!("--bootstrap {}", shared.b().bootstrap()),
        "--property security.protocol=SSL".to_owned(),
    ] {
        let refused = fixture.run(&format!("cluster set a {change} --wait 2s")).expect(5);
        assert_contains(&refused.stderr, "do not work from here");
    }
    assert_eq!(fixture.done("cluster show a"), before);
    fixture.done(&format!("cluster set a --bootstrap {} --force", dead.address()));
    fixture.done("cluster set a --property socket.timeout.ms=50000");
}

#[test]
fn a_cluster_under_a_migration_is_not_removed_even_if_forced() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.produce("unread\n");
    let _migration = fixture.start("");
    fixture.await_status(|status| status["phase"] == "drain");
    for cluster in ["a", "b"] {
        assert_contains(
            &fixture.run(&format!("cluster remove {cluster} --force")).expect(5).stderr,
            "is being migrated",
        );
    }
    assert_contains(&fixture.migrate("--mode fast").expect(5).stderr, "ask first, because it is run by");
}

#[test]
fn a_topic_with_an_internal_name_is_named_and_the_advice_registers_it() {
    let (fixture, cluster) = (Deployment::empty(), Shared::get().a());
    let schemas = fixture.expand("_schemas-$T");
    cluster.create_topic(&schemas, 1).unwrap();
    write_records(cluster, &schemas, 0, &[PlainRecord::text("1", "schema")]);
    let add = format!("cluster add a --bootstrap {}", cluster.bootstrap());
    fixture.done(&add);
    assert_contains(&fixture.done("cluster remove a --wait 60s"), &format!("{schemas} (1 record)"));

    fixture.done(&add);
    let report = fixture.run("doctor -o json").json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let advice =
        findings.find(|it| it["subject"] == format!("topic {schemas}")).unwrap()["action"].as_str().unwrap();
    fixture.done(advice.split('`').nth(1).unwrap().strip_prefix("zmsctl ").unwrap());
    fixture.done(&format!("topic show {schemas}"));
}
