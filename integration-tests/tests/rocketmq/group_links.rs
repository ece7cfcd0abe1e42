//! The set-up of a group's retry and dead-letter topics on `RocketMQ`.

use std::time::Duration;

use zms_integration_tests::{
    cli::{assert_contains, assert_found},
    services::Shared,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Outcome, RetryPolicy, TopicName, consumer::Exhausted};

use crate::site::{Site, on_each_version, shared};

#[test]
fn one_command_gives_a_group_both_topics_and_their_standby() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let name = &site.name;
        let run = |line: &str| site.operator.run_line(&format!("{} --wait 60s", line.replace("$T", name)));
        run(&format!("cluster add s --bootstrap {}", Shared::get().a().bootstrap())).expect(0);
        run("cluster convert r s --format properties").expect(0);
        run("topic set $T --standby s").expect(0);
        run("group set $T --retries --dead-letters").expect(0);

        for (prefix, partitions) in [("retry", 18), ("dlq", 1)] {
            let topic = TopicName::new(format!("{prefix}.{name}")).unwrap();
            assert_eq!(site.admin.topic(&topic, TIMEOUT).unwrap().unwrap().partitions, partitions);
            assert_eq!(run(&format!("topic show {topic} -o json")).json()["standby"], "s");
        }
        let report = run("doctor --topic retry.$T -o json").expect(0).stdout;
        assert!(!report.contains("forbids the dot") && !report.contains("\"subject\": \"group"), "{report}");

        site.serve(async |zms| {
            let policy = RetryPolicy::new().then(Exhausted::DeadLetter).via_retry_topic();
            let later = async |_: Delivery| Outcome::RetryAfter(Duration::from_secs(3600));
            zms.subscribe(name).retry(policy).handle(later).await.unwrap();
            site.send(zms, 0..3).await;
            eventually("the retries are stored", || site.committed() == 3).await;
        });
        assert_contains(&run("group set $T --retries false").expect(5).stderr, "3 waiting retries");

        run("group set $T --retries false --force").expect(0);
        let report = run("doctor --topic $T -o json").json();
        assert_found(&report, "warning", &format!("group {name}"), "which its entry does not name");
        run("group set $T --retries").expect(0);
    });
}
