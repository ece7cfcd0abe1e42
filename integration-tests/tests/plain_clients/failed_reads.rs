//! A read that fails, is late or is incomplete gives no permission.

use zms_integration_tests::{
    cli::{RETIRE, assert_contains, check},
    deployment::Deployment,
    kafka::leaders,
    services::{KafkaCluster, Shared, SlowGroups},
    wait::await_that,
};

const JOB: &str = "$T-job";

#[test]
fn a_slow_broker_blocks_a_migration_until_it_has_answered() {
    let source = KafkaCluster::builder().proxied().start().unwrap();
    let slow = SlowGroups::default();
    slow.install(&source);
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.done(&format!("cluster set a --bootstrap {}", source.bootstrap()));
    fixture.create(fixture.target(), "--cluster b");
    let _member = fixture.join(&source, JOB);
    slow.during(&fixture.expand(JOB), || {
        let plan =
            |code, flags: &str| fixture.migrate(&format!("--plan -o json {flags}")).expect(code).json();
        check(&plan(5, "--wait 3s"), "block", "cannot read");
        check(&plan(5, "--wait 60s"), "block", "has members");
        fixture.run("topic grow $T --partitions 3 --wait 3s").expect(5);
        fixture.migrate("--mode forced --plan --wait 3s").expect(0);
    });
}

#[test]
fn the_groups_of_a_dead_broker_are_not_taken_for_absent() {
    let builder = KafkaCluster::builder().brokers(3).property("offsets.topic.replication.factor", "1");
    let source = builder.property("offsets.topic.num.partitions", "1").start().unwrap();
    let [staying, left] = [(); 2].map(|()| Deployment::new(&source, Shared::get().b(), "--replication 3"));
    for fixture in [&staying, &left] {
        fixture.run_job(&source, JOB, "$T");
    }
    left.migrate("--accept-fewer-replicas").expect(0);
    left.done("migrate dismiss $T $T-job");
    left.run_job(&source, "$T-late", "$T");
    let coordinator = || leaders(&source, "__consumer_offsets")[&0];
    source.brokers().iter().find(|broker| broker.id() == coordinator()).unwrap().stop().unwrap();
    await_that("the groups have no coordinator", || coordinator() < 0);

    let plan = |code, flags: &str| {
        staying
            .migrate(&format!("--plan -o json --wait 10s --accept-fewer-replicas {flags}"))
            .expect(code)
            .json()
    };
    assert_eq!(check(&plan(5, ""), "block", "may lack groups")["overrideFlag"], "--accept-unchecked");
    check(&plan(0, "--accept-unchecked"), "unknown", "may lack groups");
    assert_contains(&left.run("migrate wait $T --wait 3s").expect(33).stderr, "may lack groups");
    left.run("migrate verify $T --wait 3s --verify-timeout 1ms").expect(33);
    left.run(&format!("{RETIRE} --plan --wait 3s")).expect(5);
}

#[test]
fn a_healthy_plan_has_no_unknown_result_and_states_its_limits_once() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.produce("old\n");
    fixture.register("/zms/topic/$T/service", r#"{"proto":5,"role":"producer"}"#);
    let plan = fixture.migrate("--plan").expect(0).stdout;
    assert_contains(&plan, " 0 unknown, 0 block");
    assert_eq!(plan.matches("unregistered producers beside registered ones").count(), 1, "{plan}");
}
