//! Follows the manual's page on moving a cluster.

use std::time::Duration;

use zms_integration_tests::{
    cli::{Background, Exited, Operator, assert_contains},
    deployment::Deployment,
    documents::scripts,
    kafka::read_payloads,
    resources::HEAVY,
    services::KafkaCluster,
    wait::{await_that, block_on, retry},
};

use crate::{
    estate::{Estate, LOGS},
    programs::PATIENCE,
};

const MAX_PLAN_LINES: usize = 60;
const MAX_COLUMNS: usize = 100;
const MAX_LINES: usize = 300;

/// Runs the page's commands in their order, and keeps what the operator has had to read.
struct Page<'a> {
    operator: &'a Operator,
    scripts: std::vec::IntoIter<String>,
    output: String,
}

impl Page<'_> {
    /// The wait for producers is shortened, because the test moves its own at once.
    fn start_next(&mut self) -> Background {
        let script = self.scripts.next().unwrap().replace("--await-producers 2m", "--await-producers 20s");
        Background::start(
            self.operator.shell(&format!("exec {script}")).env("COLUMNS", MAX_COLUMNS.to_string()),
        )
    }

    #[track_caller]
    fn finish(&mut self, command: Background, code: i32) -> Exited {
        let exited = command.wait_within(PATIENCE);
        println!("{}{}", exited.stderr, exited.stdout);
        self.output.extend([&*exited.stderr, &exited.stdout]);
        exited.expect(code)
    }

    #[track_caller]
    fn run_next(&mut self, code: i32) -> Exited {
        let command = self.start_next();
        self.finish(command, code)
    }
}

fn between(clusters: &[KafkaCluster; 2]) -> Deployment {
    let fixture = Deployment::between(Operator::new(), &clusters[0], &clusters[1]);
    for (name, cluster) in ["a", "b"].into_iter().zip(clusters) {
        fixture.done(&format!("cluster add {name} --bootstrap {}", cluster.direct_bootstrap()));
    }
    fixture
}

fn page(fixture: &Deployment) -> Page<'_> {
    Page {
        operator: &fixture.operator,
        scripts: scripts("docs/moving-a-cluster.md").into_iter(),
        output: String::new(),
    }
}

/// A command at the end of a line stays whole, so that it can be pasted.
#[track_caller]
fn assert_fits_on_a_screen(plan: &str) {
    let is_too_wide = |line: &&str| line.chars().count() > MAX_COLUMNS && !line.starts_with("Next: ");
    assert!(plan.lines().count() <= MAX_PLAN_LINES && plan.lines().find(is_too_wide).is_none(), "{plan}");
}

#[test]
fn an_estate_moves_by_one_page_although_its_coordinator_is_killed() {
    let _heavy = HEAVY.blocking_lock();
    let clusters = [(); 2].map(|()| KafkaCluster::start(1).unwrap());
    let [source, target] = &clusters;
    let fixture = between(&clusters);
    let mut estate = Estate::build(&fixture, 1);
    let mut page = page(&fixture);
    assert_eq!(page.scripts.len(), 8);

    assert_contains(&page.run_next(0).stdout, "37 groups added");
    assert_contains(&page.run_next(0).stdout, "dismissed 30 groups");
    let plan = page.run_next(5).stdout;
    assert_fits_on_a_screen(&plan);
    let drain = page.scripts.as_slice()[0].replace("\\\n  ", "").replace("'prices*'", "prices-0");
    assert_eq!(plan.lines().last().unwrap(), format!("Next: {}", drain.trim()));

    let mut first = page.start_next();
    let progress = || fixture.run("cluster show a -o json").json()["drain"].take();
    await_that("some topics are migrating", || {
        progress()["running"].as_array().is_some_and(|it| it.len() > 3)
    });
    assert_contains(progress()["coordinators"][0]["command"].as_str().unwrap(), "cluster drain a --to b");
    first.kill();
    let mut lines = first.stderr_lines();
    page.output.extend(std::iter::from_fn(|| lines.read()).map(|line| line + "\n"));
    await_that("the coordinator is missed", || progress()["coordinators"][0].is_null());
    let status = page.run_next(0).stdout;
    assert_contains(&status, "of 40 topics migrated");
    assert_contains(&status, "no coordinator is running it; to continue it: zmsctl cluster drain a");

    let second = page.start_next();
    let is_written = || {
        let status = fixture.done(&format!("migrate status {LOGS}"));
        (status.contains("the last was") && status.contains(&target.direct_bootstrap()))
            .then_some(())
            .ok_or(status)
    };
    retry(PATIENCE, Duration::from_secs(1), is_written).unwrap();
    estate.writer.restart(target);
    for job in &estate.jobs {
        assert_eq!(fixture.run_job(source, job, job), ["old"]);
    }
    let report = page.finish(second, 0).stdout;
    assert_contains(&report, "40 of 40 topics are on b");
    assert_contains(&report, &format!("late writes to {LOGS}: a/0@"));
    assert!(progress().is_null());

    for reader in &mut estate.readers {
        reader.restart(target, "latest");
    }
    for job in &estate.jobs {
        fixture.done(&format!("produce {job} new"));
        assert_eq!(fixture.run_job(target, job, job), ["new"]);
    }
    page.run_next(0);
    assert_contains(&page.run_next(0).stdout, "old records left on a: 40 topics");
    source.kill();
    assert!(page.output.lines().count() <= MAX_LINES, "{}", page.output);
    println!("{} lines in all", page.output.lines().count());

    let (sent, failed) = estate.writer.stop();
    await_that("the plain group has everything", || estate.readers[0].received().len() >= sent);
    assert_eq!((estate.readers[0].received(), failed), ((0..sent).map(|it| it.to_string()).collect(), 0));
    assert!(estate.readers[1..].iter().all(|reader| reader.received() == ["old"]));
    for service in estate.services {
        assert_eq!(block_on(service.producer.finish()).failed, [""; 0]);
        block_on(service.workload.assert_handled_once());
    }
    for topic in ["_schemas", "prices-0"] {
        assert_eq!(read_payloads(target, topic, 1), ["old"]);
    }
}

#[test]
fn the_plan_for_ten_times_as_many_alike_fits_on_the_same_screen() {
    let _heavy = HEAVY.blocking_lock();
    let clusters = [(); 2].map(|()| KafkaCluster::start(1).unwrap());
    let fixture = between(&clusters);
    let _estate = Estate::build(&fixture, 10);
    let mut page = page(&fixture);
    page.run_next(0);
    page.run_next(0);
    assert_fits_on_a_screen(&page.run_next(5).stdout);
}
