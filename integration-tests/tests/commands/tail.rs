//! `topic tail`, and `produce --input json`.

use zms_integration_tests::{
    cli::assert_contains,
    deployment::Deployment,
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

    assert_eq!(fixture.done("topic tail $T --from earliest --max 1"), "a/0@0\t(null)\told\n");
    let later = fixture.run("topic tail $T --to-end").expect(0);
    assert_eq!(later.stdout, "b/0@0\t(null)\tafter\n");
    assert_contains(&later.stderr, "was migrated from cluster a");
}

#[test]
fn tail_starts_at_a_location_and_stops_at_the_end_offsets() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    assert_eq!(fixture.done("topic tail $T --to-end"), "");
    for (partition, payload) in [(0, "other"), (1, "first"), (1, "second"), (1, "third")] {
        fixture.done(&format!("produce $T --partition {partition} {payload}"));
    }
    assert_eq!(fixture.done("topic tail $T --from a/1@1"), "a/1@1\t(null)\tsecond\na/1@2\t(null)\tthird\n");
    for (arguments, lines) in [
        ("--to-end", 4),
        ("--to-end --from -1h", 4),
        ("--to-end --from 2200-01-01", 0),
        ("--to-end --max 3", 3),
    ] {
        assert_eq!(fixture.done(&format!("topic tail $T {arguments}")).lines().count(), lines, "{arguments}");
    }
    assert_contains(&fixture.run("topic tail $T --from a/1@3").expect(3).stderr, "it holds offsets 0 to 2");
    for (arguments, code) in
        [("a/2@0", 3), ("nowhere/1@0", 3), ("1@0", 2), ("a/1@-1", 2), ("latest --to-end", 2)]
    {
        fixture.run(&format!("topic tail $T --from {arguments}")).expect(code);
    }
    fixture.migrate("").expect(0);
    let former = fixture.run("topic tail $T --from a/0@0 -o json").expect(0).json();
    assert_eq!((former["cluster"].as_str(), former["payload"].as_str()), (Some("a"), Some("other")));
}
