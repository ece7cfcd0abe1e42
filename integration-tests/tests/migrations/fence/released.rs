//! Records as version 0.1.0 writes them, and topics as it closes them.

use serde_json::json;

use super::*;

fn record(phase: &str, mode: &str, closed: &Value) -> Value {
    json!({
        "schema": 1, "id": "m0123456789abcdef", "phase": phase, "mode": mode, "round": 0, "from": "a", "to": "b",
        "topicVersion": 0, "closed": closed, "wasClosed": false, "legacy": false, "holdLimitMs": 10_000,
        "coordinator": "zmsctl", "startedAt": 0, "history": [],
    })
}

#[test]
fn a_topic_closed_with_limit_0_is_reopened() {
    for command in ["topic reopen $T --cluster a", &format!("topic migrate $T --to a {QUICK}")] {
        let fixture =
            deployment(Shared::get().a(), &[("max.message.bytes", "0"), ("compression.type", "gzip")]);
        fixture.run("topic create $T --cluster b --partitions 1").expect(0);
        fixture.run("topic set $T --cluster b --force").expect(0);
        fixture.set_record(&record(
            "idle",
            "ordered",
            &json!({ "from": true, "to": false, "prev": { "a": "2000000" } }),
        ));
        fixture.run(command).expect(0);
        assert_eq!(fixture.settings(), ["compression.type=gzip", "max.message.bytes=2000000"]);
    }
}

#[test]
fn a_resumed_migration_chooses_a_safe_fence() {
    let started = |source, mode| {
        let fixture = deployment(source, &[]);
        fixture.run("topic create $T --cluster b --partitions 1").expect(0);
        fixture.set_record(&record("init", mode, &json!({ "from": false, "to": false, "prev": {} })));
        fixture
    };
    let current = started(Shared::get().a(), "strict");
    assert_eq!(current.migrate_fenced("--to b --mode strict"), "config");
    assert_eq!(current.settings(), FENCE_SETTINGS);
    assert_eq!(started(Shared::oldest(), "ordered").migrate_fenced("--to b"), "unfenced");

    let strict = started(Shared::oldest(), "strict");
    let refusal = strict.run("migrate resume $T").expect(5).stderr;
    assert_contains(&refusal, "strict mode needs a write fence");
    assert_contains(&strict.record(), r#""round":0"#);
    strict.run_remedy(&refusal, "migrate abort");
}
