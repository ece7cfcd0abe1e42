//! A group's waiting retries and dead letters in `group lag`.

use std::time::Duration;

use serde_json::{Value, json};
use zms_integration_tests::{
    recorder::number_of,
    wait::{TIMEOUT, await_that, eventually},
};
use zms_sdk::{Delivery, Outcome, RetryPolicy, consumer::Exhausted};

use crate::site::{Site, on_each_version, shared};

#[test]
fn group_lag_counts_the_failed_messages_of_a_stopped_group() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let name = &site.name;
        let done = |line: String| site.operator.run_line(&format!("{line} --wait 60s")).expect(0);
        let lag = || done(format!("group lag {name} -o json")).json()[0].clone();
        let counts = |row: Value| json!([row["waitingRetries"], row["deadLetters"], row["countProblems"]]);
        done(format!("group set {name} --retries --dead-letters"));
        assert_eq!(counts(lag()), json!([0, 0, []]));

        // The retries stay in their topic, because its reader is suspended.
        done(format!("group set retry.{name} --suspend"));
        site.serve(async |zms| {
            let handler = |delivery: Delivery| match number_of(&delivery) {
                0..3 => Outcome::DeadLetter("no such customer".into()),
                3..8 => Outcome::RetryAfter(Duration::from_secs(1)),
                _ => Outcome::Done,
            };
            let policy = RetryPolicy::new().then(Exhausted::DeadLetter).via_retry_topic();
            let member = zms.subscribe(name).retry(policy).handle_blocking(handler).await.unwrap();
            site.send(zms, 0..10).await;
            eventually("all messages are committed", || site.committed() == 10).await;
            member.shutdown(TIMEOUT).await.unwrap();
        });
        await_that("a retry is overdue", || lag()["overdueMs"].as_u64() > Some(0));
        assert_eq!(counts(lag()), json!([5, 3, []]));
        done(format!("dlq replay {name} --max 1 --force"));
        assert_eq!(counts(lag()), json!([5, 2, []]));
    });
}
