//! Sorts the commands of `zmsctl` into those that the campaign draws and those that it need not.

use zms_integration_tests::cli::Operator;

pub(crate) const DRAWN: &[&str] = &[
    "apply",
    "cluster add",
    "cluster import",
    "cluster remove",
    "cluster set",
    "dlq replay",
    "doctor --repair",
    "group add",
    "group remove",
    "group reset-offsets",
    "migrate dismiss",
    "migrate resume",
    "migrate skip-group",
    "migrate wait",
    "pool rebalance",
    "topic alter",
    "topic create",
    "topic delete",
    "topic grow",
    "topic migrate",
    "topic remove",
    "topic retire",
    "topic set",
];

pub(crate) const READ_ONLY: &[&str] = &[
    "clients",
    "cluster list",
    "cluster show",
    "completions",
    "config check",
    "dlq list",
    "doctor",
    "export",
    "group lag",
    "group list",
    "group show",
    "migrate history",
    "migrate status",
    "migrate verify",
    "pool show",
    "top",
    "topic list",
    "topic show",
    "topic tail",
    "watch",
];

/// Each reason, with the commands that it exempts.
const EXEMPT: &[(&str, &[&str])] = &[
    ("it only adds records, or consumes as a service does", &["consume", "produce", "verify"]),
    (
        "it runs the migrations of `topic migrate`, and deletes nothing",
        &["cluster drain", "migrate abort", "migrate finish"],
    ),
    ("`chaos all` checks it under faults", &["serve"]),
    ("it needs a broker that is gone for good", &["cluster forget-broker"]),
    ("it only adds an entry, or removes a fence", &["topic add", "topic reopen"]),
    ("`group_links` in `commands` tests each change that could strand a message", &["group set"]),
    (
        "it rewrites an entry, and keeps its route",
        &[
            "cluster convert",
            "cluster allow-java",
            "group convert",
            "group allow-java",
            "secure",
            "settings sync",
            "topic convert",
            "topic allow-java",
        ],
    ),
];

/// Returns the commands below `parent`, as its help lists them.
fn commands(parent: &str) -> Vec<String> {
    let operator = Operator { registry: String::new() };
    let help = operator.run_line(&format!("{parent} -h")).expect(0).stdout;
    let Some((_, list)) = help.split_once("\nCommands:\n") else { return vec![parent.trim().to_owned()] };
    let lines = list.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("   "));
    let names = lines.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help");
    names.flat_map(|name| commands(&format!("{parent} {name}"))).collect()
}

#[test]
fn every_command_that_writes_is_drawn_or_exempt() {
    let exempt = EXEMPT.iter().flat_map(|(_, commands)| *commands);
    let drawn = DRAWN.iter().filter(|command| !command.contains(" --"));
    let mut listed: Vec<&str> = drawn.chain(READ_ONLY).chain(exempt).copied().collect();
    let mut existing = commands("");
    listed.sort_unstable();
    existing.sort_unstable();
    assert_eq!(existing, listed);
}
