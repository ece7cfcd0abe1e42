//! The retry and dead-letter topics of a stopped group leave `RocketMQ` with their topic.

use zms_integration_tests::{
    cli::{QUICK, assert_contains},
    services::Shared,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Outcome, RetryPolicy, consumer::Exhausted};

use crate::site::{Site, on_each_version, shared};

#[test]
fn they_migrate_to_kafka_and_unreplayed_letters_outlive_their_source() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let name = &site.name;
        let run = |line: String| site.operator.run_line(&line);
        run(format!("group set {name} --retries --dead-letters --wait 60s")).expect(0);
        run(format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap())).expect(0);
        site.serve(async |zms| {
            let subscriber =
                zms.subscribe(name).retry(RetryPolicy::new().then(Exhausted::DeadLetter).attempts(1));
            let member = subscriber.handle_blocking(|_: Delivery| Outcome::Retry).await.unwrap();
            site.send(zms, 0..1).await;
            eventually("the letter is stored", || !run(format!("dlq list {name} -o json")).stdout.is_empty())
                .await;
            member.shutdown(TIMEOUT).await.unwrap();
        });

        let risks = "--accept-smaller-message-limit --accept-shorter-retention";
        let report = run(format!("topic migrate {name} --to b {risks} {QUICK} -o json")).expect(0).json();
        for index in 0..2 {
            assert_eq!(
                report["failureTopics"][index]["state"]["ended"]["ending"]["moved"], "b",
                "{report:#}"
            );
        }
        run(format!("topic retire dlq.{name} --cluster r --accept-auto-creation --yes --wait 60s")).expect(0);
        assert_contains(&run(format!("dlq replay {name} --wait 60s")).expect(0).stderr, "replayed 1 letter");
    });
}

/// The group is added after the migration, which leaves the same seal as a command that is killed at its end.
#[test]
fn a_repeated_drain_unseals_the_letters_on_the_source() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let name = &site.name;
        let run = |line: &str| site.operator.run_line(&format!("{line} --wait 60s")).expect(0);
        run(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
        run(&format!("topic create dlq.{name}-2 --cluster r --partitions 1 --register"));
        run(&format!("produce dlq.{name}-2 letter"));
        let risks = "--accept-smaller-message-limit --accept-shorter-retention --accept-unregistered-topics";
        let drain = format!("cluster drain r --to b {risks} {QUICK}");
        run(&drain);
        run(&format!("group add {name}-2 --topic {name}"));
        run(&drain);
        assert_contains(
            &run(&format!("topic reopen dlq.{name}-2 --cluster r -o json")).stdout,
            "alreadyOpen",
        );
    });
}
