//! Checks that no test target is left out of `./dev test full` or of the workflow.

use std::fs;

use zms_integration_tests::documents::project;

fn read(path: &str) -> String {
    fs::read_to_string(project().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the name and the tier of each row in the table of `dev`.
fn targets(dev: &str) -> Vec<(&str, &str)> {
    let table = dev
        .split("test_targets='\n")
        .nth(1)
        .expect("dev has a table")
        .split('\'')
        .next()
        .expect("the table ends");
    let rows = table.lines().skip(1).map(str::split_whitespace);
    rows.map(|mut cells| (cells.next().expect("a row is complete"), cells.next().expect("a row is complete")))
        .collect()
}

fn slow_targets(dev: &str) -> Vec<&str> {
    targets(dev).into_iter().filter(|(_, tier)| *tier == "slow").map(|(name, _)| name).collect()
}

#[test]
fn dev_runs_every_target_that_cargo_leaves_out() {
    let dev = read("dev");
    let manifest = read("integration-tests/Cargo.toml");
    let left_out: Vec<_> = manifest.split("[[test]]").skip(1).filter_map(|it| it.split('"').nth(1)).collect();
    assert!(left_out.contains(&"servers"), "{left_out:?}");
    for target in left_out {
        assert!(targets(&dev).iter().any(|(name, _)| *name == target), "the table lacks {target}");
        let is_called = dev.lines().any(|line| line.split_whitespace().take(2).eq(["test_target", target]));
        assert!(is_called || slow_targets(&dev).contains(&target), "no tier runs the target {target}");
    }
}

#[test]
fn the_workflow_has_a_job_for_each_slow_target() {
    let matrix = format!("target: [{}]", slow_targets(&read("dev")).join(", "));
    assert!(read(".github/workflows/ci.yml").contains(&matrix), "the workflow lacks `{matrix}`");
}
