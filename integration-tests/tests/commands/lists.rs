//! The filters and the brokers' numbers of `topic list` and `group list`.

use serde_json::{Value, json};
use zms_integration_tests::{cli::assert_contains, deployment::Deployment, services::Shared};

#[test]
fn lists_have_partitions_and_lag_unless_their_cluster_is_down() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("topic create $T-b --cluster b --partitions 3 --register");
    fixture.done("group add $T --topic $T");
    fixture.done("group add $T-all --topic $T --broadcast");
    fixture.done("group add $T-b --topic $T-b");
    fixture.produce("one\ntwo\nthree\n");
    let column = |line: &str, key: &str| -> Value {
        let rows = fixture.run(&format!("{line} -o json")).expect(0).json();
        rows.as_array().unwrap().iter().map(|row| row[key].clone()).collect()
    };
    assert_eq!(column("topic list", "partitions"), json!([2, 3]));
    assert_eq!(column("topic list *-b", "partitions"), json!([3]));
    assert_eq!(column("topic list --cluster a", "partitions"), json!([2]));
    assert_eq!(column("topic list --no-broker-checks", "partitions"), json!([null, null]));
    assert_eq!(column("group list", "lag"), json!([3, null, 0]));
    assert_eq!(column("group list --topic $T", "lag"), json!([3, null]));
    assert_eq!(column("group list --cluster b", "lag"), json!([0]));
    assert_eq!(column("group list --min-lag 3", "lag"), json!([3]));
    assert_eq!(column("group list nothing*", "lag"), json!([]));

    let _dead = fixture.disconnect("b");
    assert_eq!(column("topic list --wait 3s", "partitions")[1], json!(null));
    let listed = fixture.run("group list --min-lag 4 --wait 3s").expect(0);
    assert_contains(&listed.stdout, &fixture.expand("$T-b"));
    assert_contains(&listed.stderr, &fixture.expand("$T-b are unknown"));
}
