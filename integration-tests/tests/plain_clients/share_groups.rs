//! Moves a share group with the printed steps, and Kafka's own tool.

use std::time::Duration;

use serde_json::Value;
use zms_integration_tests::{
    child::Background,
    cli::{QUICK, migrate_with},
    deployment::Deployment,
    java::plain_client_jars,
    wait::retry,
};
use zms_sdk::migration::{MigrationOptions, Risk};

use crate::programs::{Load, PATIENCE, Program, clusters, orders};

/// Runs a printed command as it is. Maven has the tool's class, but not its script.
fn paste(fixture: &Deployment, command: &str) -> String {
    let class = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
    let script =
        format!("alias kafka-share-groups.sh='java -cp \"{}\" {class}'\n{command}", plain_client_jars());
    Background::start(&mut fixture.operator.shell(&script)).wait_within(PATIENCE).expect(0).stdout
}

fn has_no_lag(description: &str) -> bool {
    let rows: Vec<_> = description.lines().filter(|line| line.contains(" orders ")).collect();
    rows.len() == 2 && rows.iter().all(|row| row.trim_end().ends_with(" 0"))
}

fn take_steps(fixture: &Deployment, reader: &mut Program) {
    let status = fixture.expect_state("workers", "unknown");
    for step in status["steps"].as_array().unwrap().iter().filter_map(Value::as_str) {
        let command = step.find("kafka-share-groups.sh").map(|at| &step[at..]);
        let Some((_, rest)) = step.split_once("with the bootstrap servers ") else {
            paste(fixture, command.unwrap());
            continue;
        };
        reader.restart(rest.split(", ").next().unwrap());
        if let Some(describe) = command {
            let is_drained =
                || Some(paste(fixture, describe)).filter(|shown| !has_no_lag(shown)).map_or(Ok(()), Err);
            retry(PATIENCE, Duration::from_secs(1), is_drained).unwrap();
            reader.stop();
        }
    }
    fixture.paste(status["remedy"].as_str().unwrap()).expect(0);
    fixture.done("migrate wait orders --until moved");
}

fn migrate(fixture: &Deployment, to: &str) {
    migrate_with(fixture, MigrationOptions::to(to.parse().unwrap()).accept(Risk::ConsumerRestarts));
}

#[test]
fn a_share_group_gets_each_record_once_there_and_back_and_after_a_stay_that_it_has_missed() {
    let clusters = clusters(|builder| builder);
    let fixture = orders(&clusters);
    let tool = format!("kafka-share-groups.sh --bootstrap-server {}", clusters[0].bootstrap());
    paste(
        &fixture,
        &format!("{tool} --group workers --reset-offsets --topic orders --to-earliest --execute"),
    );
    let mut reader = Program::share_reader();
    reader.restart(&clusters[0].bootstrap());
    let load = Load::start(&fixture);
    reader.repeats_up_to(10);

    fixture.done(&format!("topic migrate orders --to b --accept-restarts {QUICK}"));
    load.await_more();
    take_steps(&fixture, &mut reader);
    load.await_more();
    migrate(&fixture, "a");
    load.await_more();
    take_steps(&fixture, &mut reader);

    for to in ["b", "a"] {
        load.await_more();
        migrate(&fixture, to);
    }
    take_steps(&fixture, &mut reader);
    let last = load.stop();
    reader.repeats_up_to(last);
    reader.stop();
    assert_eq!(reader.repeats_up_to(last), 0);
}
