//! Restores the volume of the registry from before two migrations and a retirement.

use zms_integration_tests::cli::assert_contains;

use super::site::Site;

#[test]
fn a_volume_from_before_two_migrations_and_a_retirement_is_repaired() {
    let mut site = Site::start();
    let backup = site.zookeeper.back_up().unwrap();
    site.migrate_everything();
    site.zookeeper.restore(Some(&backup)).unwrap();
    site.start_another_service();
    site.await_reconnection();

    let (fixture, [retired, fenced]) = (site.fixture(), &site.topics);
    let report = fixture.run("doctor").expect(20).stdout;
    assert_contains(&report, "stays on b, although the registry names cluster a");
    assert!(!report.contains("topic create") && !report.contains("topic reopen"), "{report}");
    assert_contains(&fixture.done("clients"), "keeps its route");
    for line in
        [format!("topic create {retired} --cluster a --partitions 2"), format!("topic reopen {fenced}")]
    {
        assert_contains(&fixture.run(&line).expect(5).stderr, "doctor --repair");
    }
    let plan = fixture.run(&format!("topic migrate {fenced} --to b --plan")).expect(5);
    assert_contains(&plan.stdout, "the registry is older than its clients");
    assert_contains(&fixture.run("doctor --repair").expect(5).stderr, "add --yes");

    site.follow("--repair --plan", &[]);
    fixture.done(&format!("topic retire {fenced} --cluster a --accept-auto-creation --plan"));
    site.assert_changes_reach_every_client();
}
