//! `topic show`, wildcards, and relative offset resets.

use std::net::TcpListener;

use serde_json::{Value, json};
use zms_integration_tests::{cli::assert_contains, deployment::Deployment, services::Shared};

fn deployment(options: &str) -> Deployment {
    Deployment::new(Shared::get().a(), Shared::get().b(), options)
}

#[test]
fn topic_show_has_the_state_at_the_brokers_or_the_reason_why_not() {
    let fixture = deployment("--config retention.ms=86400000");
    fixture.done("group add billing --topic $T");
    let shown = fixture.run("topic show $T -o json").expect(0).json();
    let fields =
        ["partitions", "replication", "leaderless", "underReplicated", "config", "groups", "migration"];
    assert_eq!(
        json!(fields.map(|field| &shown[field])),
        json!([2, 1, [], [], { "retention.ms": "86400000" }, ["billing"], null])
    );
    let created = fixture.done("topic create $T --cluster b --partitions 1");
    assert!(created.lines().any(|line| line.split_whitespace().eq(["replication", "1"])), "{created}");

    fixture.done("topic add $T-absent --cluster a");
    let absent = fixture.run("topic show $T-absent -o json").expect(0).json();
    assert!(absent["partitions"].is_null() && absent["kafkaError"].is_string(), "{absent}");

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    fixture.done(&format!("cluster add down --no-kafka-id --bootstrap {}", silent.local_addr().unwrap()));
    fixture.done("topic add lost --cluster down");
    fixture.done("group add audit --topic lost");
    let shown = fixture.run("topic show lost --wait 5s -o json").expect(0).json();
    assert_eq!(
        json!([shown["cluster"], shown["groups"], shown["partitions"]]),
        json!(["down", ["audit"], null])
    );
    assert_contains(shown["kafkaError"].as_str().unwrap(), "cluster down");
}

#[test]
fn wildcards_cover_each_matching_group() {
    let fixture = deployment("");
    for group in ["$T-eu", "$T-us", "$T-all --broadcast", "$T-e?", "other-$T"] {
        fixture.done(&format!("group add {group} --topic $T"));
    }
    fixture.produce("1\n2\n3\n");
    fixture.done("group reset-offsets $T-us --to latest");
    let rows = fixture.run("group lag $T-* -o json").expect(0).json();
    let lags: Vec<_> = rows.as_array().unwrap().iter().map(|row| json!([row["group"], row["lag"]])).collect();
    let expected = r#"[["$T-all",null],["$T-e?",3],["$T-eu",3],["$T-us",0]]"#;
    assert_eq!(json!(lags).to_string(), fixture.expand(expected));
    assert_eq!(fixture.run("group lag $T-e? -o json").expect(0).json()[1]["partition"], 1, "an exact name");
    fixture.run("group lag none-*").expect(3);
    assert_contains(&fixture.run("group lag $T-* --cluster b").expect(3).stdout, "PROBLEM");

    let once = fixture.run("watch --once --rule lag($T-*)>0").expect(22);
    assert_contains(&once.stdout, &fixture.expand("firing: lag($T-eu)>0 (now 3)"));
    assert_contains(&once.stderr, "2 of 3 rules");
    fixture.run("watch --once --rule send_rate(none-*)>0").expect(3);

    let mut watch = fixture.background("watch --every 200ms --rule lag(other-*)>0 -o json");
    let mut alerts = watch.stdout_lines();
    let mut next = || alerts.await_next().parse::<Value>().unwrap()["name"].clone();
    assert_eq!(next(), fixture.expand("other-$T"));
    fixture.done("group add other-later-$T --topic $T");
    assert_eq!(next(), fixture.expand("other-later-$T"));
    watch.stop().expect(0);
}

#[test]
fn offsets_are_reset_to_a_relative_time_or_shifted() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T --partition 0 --count 5 x");
    let reset = |options: &str| fixture.run(&format!("group reset-offsets $T {options}"));
    let offsets = |options: &str| {
        let rows = reset(&format!("{options} -o json")).expect(0).json();
        json!([rows[0]["committed"], rows[0]["reset"], rows[0]["dryRun"]])
    };
    assert_contains(&reset("--shift-by 1").expect(5).stderr, "no committed offset");
    assert_contains(&reset("--to 3").expect(5).stderr, "applies to every partition");
    assert_contains(&reset("--to latest --dry-run").expect(0).stdout, "nothing was changed");
    assert_contains(&reset("--to latest").expect(0).stdout, "Reset 2 partitions");
    assert_eq!(offsets("--shift-by -2"), json!([5, 3, false]));
    assert_eq!(offsets("--shift-by 1 --partition 0"), json!([3, 4, false]));
    assert_contains(&reset("--shift-by 9 --dry-run").expect(0).stderr, "the shift ends at 5");
    assert_eq!(offsets("--to -1h --dry-run"), json!([4, 0, true]));
    assert_eq!(offsets("--to -0s --dry-run"), json!([4, 5, true]));
    for invalid in ["", "--to -1", "--to 1h", "--to latest --shift-by 1"] {
        reset(invalid).expect(2);
    }
}
