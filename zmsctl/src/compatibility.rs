//! Checks that the command line still has every subcommand, flag, value and environment variable of each
//! release.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;

#[test]
fn released_subcommands_and_arguments_still_exist() {
    let mut cli = Cli::command();
    cli.build();
    let current = describe("zmsctl", &cli);
    let released = ["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4"].map(|release| {
        std::fs::read_to_string(format!("../integration-tests/tests/fixtures/{release}/arguments.txt"))
            .unwrap()
    });
    for line in released.iter().flat_map(|arguments| arguments.lines()) {
        let (name, properties) = line.split_once(':').unwrap();
        let current = current.get(name).unwrap_or_else(|| panic!("`{name}` was removed"));
        for property in properties.split_whitespace() {
            assert!(current.iter().any(|it| it == property), "`{name}` lost {property}; it has {current:?}");
        }
    }
}

/// Maps every spelling of every subcommand and argument to the properties that scripts rely on.
fn describe(path: &str, command: &Command) -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::from([(path.to_owned(), Vec::new())]);
    for arg in command.get_arguments() {
        let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
        let names = longs.map(|long| format!("--{long}")).chain(arg.get_index().map(|at| format!("#{at}")));
        all.extend(names.map(|name| (format!("{path} {name}"), properties(arg))));
    }
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            all.extend(describe(&format!("{path} {name}"), subcommand));
        }
    }
    all
}

fn properties(arg: &Arg) -> Vec<String> {
    let values = arg.get_num_args().unwrap();
    let flags = [
        ("optional", !arg.is_required_set()),
        ("global", arg.is_global_set()),
        ("without-value", values.min_values() == 0),
        ("with-value", values.takes_values()),
        ("repeatable", matches!(arg.get_action(), clap::ArgAction::Append)),
    ];
    let mut all: Vec<String> =
        flags.iter().filter(|(_, holds)| *holds).map(|&(name, _)| name.into()).collect();
    all.extend(arg.get_short().map(|short| format!("-{short}")));
    all.extend(arg.get_env().map(|variable| format!("${}", variable.display())));
    for value in arg.get_possible_values() {
        all.extend(value.get_name_and_aliases().map(|name| format!("={name}")));
    }
    all
}
