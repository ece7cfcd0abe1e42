//! Follows the manual's page on restoring the registry, while services run.

mod site;
mod volume;

use zms_integration_tests::{
    cli::{QUICK, assert_contains},
    services::{Shared, ZooKeeperServer},
    wait::await_that,
};
use zms_sdk::migration::FenceKind;

use self::site::{Site, to};

#[test]
fn an_old_export_on_an_empty_ensemble_is_repaired() {
    let mut site = Site::start();
    site.follow("zmsctl export > registry.new", &[]);
    site.migrate_everything();
    site.zookeeper.restore(None).unwrap();
    site.start_another_service();
    site.await_reconnection();
    site.follow("--no-broker-checks", &[]);
    site.assert_changes_reach_every_client();
}

#[test]
fn running_services_refill_an_empty_ensemble() {
    let mut site = Site::start();
    site.migrate_everything();
    let entries = |site: &Site| {
        let export = site.fixture().done("export");
        export[export.find("[topics.").unwrap()..export.find("[migrations.").unwrap()].to_owned()
    };
    let before = entries(&site);
    site.zookeeper.restore(None).unwrap();
    site.start_another_service();
    site.await_reconnection();
    site.follow("zmsctl cluster add a", &[]);
    assert_eq!(entries(&site), before);
    site.assert_changes_reach_every_client();
}

#[test]
fn services_move_to_a_new_ensemble_without_a_restart() {
    let site = Site::start();
    site.migrate_everything();
    let new = ZooKeeperServer::start().unwrap();
    site.follow("NEW_ZK", &[("$NEW_ZK", &new.connect_string())]);
    // The services reach the new ensemble's data at their old address.
    site.zookeeper.restore(Some(&new.back_up().unwrap())).unwrap();
    site.await_reconnection();
    let clients = site.fixture().done("clients");
    assert!(clients.contains("takes part") && !clients.contains("keeps its route"), "{clients}");
    site.follow("zmsctl doctor --repair --yes", &[]);
    site.assert_changes_reach_every_client();
}

#[test]
fn a_migration_that_waits_for_a_group_is_resumed_from_any_backup() {
    std::thread::scope(|scope| {
        for backup in [Backup::BeforeGroup, Backup::BeforeMigration, Backup::InDrain] {
            scope.spawn(move || restore_during_a_migration(backup));
        }
    });
}

#[derive(Clone, Copy)]
enum Backup {
    BeforeGroup,
    BeforeMigration,
    InDrain,
}

fn restore_during_a_migration(backup: Backup) {
    let mut site = Site::start();
    let (fixture, topic) = (site.fixture(), site.topics[1].clone());
    let job = format!("job-{topic}");
    let mut backups = vec![site.zookeeper.back_up().unwrap()];
    fixture.done(&format!("group add {job} --topic {topic}"));
    fixture.done(&format!("consume {job} --max 1"));
    backups.push(site.zookeeper.back_up().unwrap());
    let mut command = fixture.background(&format!("topic migrate {topic} --to b"));
    await_that("the migration waits for the job", || {
        fixture.run(&format!("migrate status {topic} -o json")).stdout.contains(r#""drain""#)
    });
    command.kill();
    backups.push(site.zookeeper.back_up().unwrap());
    site.zookeeper.restore(Some(&backups[backup as usize])).unwrap();
    site.await_reconnection();

    assert_contains(&fixture.done("doctor --repair --yes"), &format!("Next: zmsctl migrate resume {topic}"));
    fixture.run(&format!("topic retire {topic} --cluster a --accept-auto-creation --yes")).expect(5);
    let resume = fixture.background(&format!("migrate resume {topic} {QUICK}"));
    let unread = site.assert_nothing_is_lost()[1] - 1;
    let read = fixture.run(&format!("consume {job} --max {unread} -o json")).expect(0).json_lines();
    let clusters: Vec<_> = read.iter().map(|message| message["cluster"].as_str().unwrap()).collect();
    assert!(clusters.is_sorted() && clusters.contains(&"a") && clusters.contains(&"b"), "{clusters:?}");
    resume.wait().expect(0);
}

#[test]
fn an_unfenced_migration_without_clients_needs_the_operators_choice() {
    let site = Site::without_services(Shared::get().b().clone());
    let (fixture, topic) = (site.fixture(), &site.topics[1]);
    let consume = || fixture.done(&format!("consume {topic} --max 1"));
    fixture.done(&format!("produce {topic} old"));
    consume();
    let backup = site.zookeeper.back_up().unwrap();
    site.migrate(topic, to("b").fence(FenceKind::Unfenced));
    fixture.done(&format!("produce {topic} new"));
    site.zookeeper.restore(Some(&backup)).unwrap();

    assert_contains(&fixture.run("doctor --repair --yes").expect(32).stdout, "accepts writes on a and b");
    assert_eq!(fixture.run(&format!("topic list {topic} -o json")).json()[0]["cluster"], "a");
    site.follow("--to b", &[("orders", topic)]);
    assert_contains(&consume(), "new");
}

#[test]
fn the_brokers_alone_show_where_topics_have_gone() {
    let site = Site::without_services(Shared::get().b().clone());
    let (fixture, [retired, fenced]) = (site.fixture(), &site.topics);
    let backup = site.zookeeper.back_up().unwrap();
    for topic in &site.topics {
        fixture.done(&format!("topic migrate {topic} --to b {QUICK}"));
        fixture.done(&format!("produce {topic} new"));
    }
    fixture.done(&format!("topic retire {retired} --cluster a --accept-auto-creation --yes"));
    site.zookeeper.restore(Some(&backup)).unwrap();

    let report = fixture.run("doctor").expect(20).stdout;
    assert!(!report.contains("topic create") && !report.contains("topic reopen"), "{report}");
    fixture.run(&format!("topic create {retired} --cluster a --partitions 2")).expect(5);
    site.follow("--repair --plan", &[]);
    for topic in [retired.clone(), format!("retry.{retired}"), format!("dlq.{retired}"), fenced.clone()] {
        assert_eq!(fixture.run(&format!("topic list {topic} -o json")).json()[0]["cluster"], "b", "{topic}");
    }
    assert_contains(&fixture.done(&format!("consume {fenced} --max 1")), "new");
    assert_contains(&fixture.done(&format!("topic reopen {fenced} --cluster a")), "removed the write fence");
    fixture.done(&format!("topic retire dlq.{retired} --cluster a --accept-auto-creation --yes"));
}

#[test]
fn a_service_without_credentials_refills_a_guarded_registry() {
    let mut site = Site::start();
    site.zookeeper.restore(None).unwrap();
    site.await_reconnection();
    site.follow("zmsctl cluster add a", &[("zmsctl ", "zmsctl --zk-auth operator:secret ")]);
    assert_contains(&site.fixture().done("group list"), &site.topics[1]);
    site.assert_nothing_is_lost();
}
