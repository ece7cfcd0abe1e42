//! Ends a plan with its limits and the command to run next.

use std::fmt::Write as _;

use zms_core::metadata::name::shell_quoted;
use zms_sdk::migration::{Check, CheckStatus, Risk};

use super::plan::Plan;
use crate::{ops::migration::checklist::limits, output::view::View, wrap::split_command};

/// The values of these options are passwords.
const SECRET_OPTIONS: [&str; 2] = ["--zk-auth", "--zk-sasl"];

pub(crate) fn add<'a>(mut view: View, plans: impl IntoIterator<Item = &'a Plan>) -> View {
    let checks: Vec<_> = plans.into_iter().flat_map(|plan| plan.checklist().0).collect();
    let limits = limits(&checks).map(|line| line + "\n").unwrap_or_default();
    let blocks: Vec<_> = checks.into_iter().filter(|check| check.status == CheckStatus::Block).collect();
    let arguments = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned());
    if let View::Report { text, .. } = &mut view {
        let _ = writeln!(text, "\n{limits}{}", describe(&blocks, &without_plan(arguments)));
    }
    view
}

/// Suggests no flag that accepts a loss, and no migration that has not been planned.
fn describe(blocks: &[Check], command: &str) -> String {
    let Some(block) = blocks.iter().find(|check| check.risk != Some(Risk::ConsumerRestarts)) else {
        return format!("Next: {command}{}", if blocks.is_empty() { "" } else { " --accept-restarts" });
    };
    match split_command(block.remedy.as_deref().unwrap_or_default()) {
        ("", remedy) if remedy.starts_with("zmsctl topic migrate ") => format!("Next: {remedy} --plan"),
        _ => format!("Next, after you have resolved each block: {command} --plan"),
    }
}

fn without_plan(mut arguments: impl Iterator<Item = String>) -> String {
    let mut words = vec!["zmsctl".to_owned()];
    while let Some(argument) = arguments.next() {
        let option = argument.split('=').next().unwrap_or_default();
        if SECRET_OPTIONS.contains(&option) {
            words.push(format!("{option} USER:PASSWORD"));
            if option == argument {
                arguments.next();
            }
        } else if argument != "--plan" {
            words.push(shell_quoted(argument));
        }
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::without_plan;

    #[test]
    fn the_command_has_no_password() {
        let line = "--zk-auth u:secret topic migrate orders --plan --zk-sasl=u:secret --to b";
        assert_eq!(
            without_plan(line.split(' ').map(str::to_owned)),
            "zmsctl --zk-auth USER:PASSWORD topic migrate orders --zk-sasl USER:PASSWORD --to b"
        );
    }
}
