//! Ends a plan with its limits and the command to run next.

use std::fmt::Write as _;

use zms_sdk::migration::{Check, CheckStatus, Risk};

use super::plan::Plan;
use crate::{
    command_line::without_plan, ops::migration::checklist::limits, output::view::View, wrap::split_command,
};

pub(crate) fn add<'a>(mut view: View, plans: impl IntoIterator<Item = &'a Plan>) -> View {
    let checks: Vec<_> = plans.into_iter().flat_map(|plan| plan.checklist().0).collect();
    let limits = limits(&checks).map_or_default(|line| line + "\n");
    let blocks: Vec<_> = checks.into_iter().filter(|check| check.status == CheckStatus::Block).collect();
    if let View::Report { text, .. } = &mut view {
        let _ = writeln!(text, "\n{limits}{}", describe(&blocks));
    }
    view
}

/// Suggests no flag that accepts a loss, and no migration that has not been planned.
fn describe(blocks: &[Check]) -> String {
    let Some(block) = blocks.iter().find(|check| check.risk != Some(Risk::ConsumerRestarts)) else {
        return format!("Next: {}", without_plan(if blocks.is_empty() { "" } else { "--accept-restarts" }));
    };
    match split_command(block.remedy.as_deref().unwrap_or_default()) {
        ("", remedy) if remedy.starts_with("zmsctl topic migrate ") => {
            // Topics whose names start with a dash follow the options.
            let (command, topics) = remedy.split_at(remedy.find(" -- ").unwrap_or(remedy.len()));
            format!("Next: {command} --plan{topics}")
        }
        _ => format!("Next, after you have resolved each block: {}", without_plan("--plan")),
    }
}
