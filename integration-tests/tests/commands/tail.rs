//! `topic tail`, and `produce --input json`.

use zms_integration_tests::{
    cli::{Deployment, assert_contains},
    kafka::{PlainRecord, read_records, write_records},
    services::Shared,
};

#[test]
fn printed_json_is_produced_byte_for_byte() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let (records, copy) = (PlainRecord::awkward(), fixture.expand("$T-copy"));
    write_records(fixture.source(), &fixture.topic, 1, &records);
    fixture.done("topic create $T-copy --cluster a --partitions 2 --register");
    fixture.done("group add $T --topic $T");
    let tailed = fixture.done("topic tail $T --from earliest --max 6 -o json");
    assert_eq!(fixture.done("consume $T --max 6 -o json"), tailed);
    let produce = ["produce", &copy, "--input", "json", "--keep-partition", "--keep-timestamp"];
    fixture.operator.feed(&produce, &tailed).expect(0);
    assert_eq!(read_records(fixture.source(), &copy, 1), records);
    assert_eq!(
        fixture.done("topic tail $T-copy --from -1h --max 6 -o json"),
        tailed.replace(&fixture.topic, &copy)
    );

    let lines = "{\"payload\":\"sent\"}\n\n{\"payload\":7}\n{\"payload\":\"not sent\"}\n";
    let failed =
        fixture.operator.feed(&["produce", &copy, "--input", "json", "--partition", "0"], lines).expect(2);
    assert_contains(&failed.stderr, "line 3 of stdin: payload must be a string");
    assert_eq!(read_records(fixture.source(), &copy, 0).len(), 1);
    for invalid in ["--input json x", "--input json --key k", "--keep-partition"] {
        fixture.run(&format!("produce $T {invalid}")).expect(2);
    }
    fixture.run("topic tail nowhere").expect(3);
}

#[test]
fn tail_follows_a_migration_and_leaves_no_group() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("produce $T --partition 0 old");
    assert_eq!(fixture.done("topic tail $T --from earliest --max 1"), "a/0@0\t(null)\told\n");

    let mut tail = fixture.background("topic tail $T --max 2");
    assert_contains(&tail.stderr_lines().await_next(), "on cluster a");
    fixture.done("produce $T --partition 0 before");
    let plan = fixture.done("topic migrate $T --to b --plan");
    assert!(!plan.contains(&fixture.expand("group $T")), "{plan}");
    fixture.migrate("").expect(0);
    fixture.done("produce $T --partition 0 after");
    assert_eq!(tail.wait().expect(0).stdout, "a/0@1\t(null)\tbefore\nb/0@0\t(null)\tafter\n");

    let later = fixture.run("topic tail $T --from earliest --max 1").expect(0);
    assert_eq!(later.stdout, "b/0@0\t(null)\tafter\n");
    assert_contains(&later.stderr, "was migrated from cluster a");
}
