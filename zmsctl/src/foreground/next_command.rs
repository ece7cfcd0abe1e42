//! Ends a plan with its limits and the command to run next.

use std::fmt::Write as _;

use zms_sdk_operator::migration::{Check, CheckStatus, Remedy, Risk};

use super::plan::Plan;
use crate::{
    command_line::without_plan,
    ops::migration::{checklist::limits, remedy},
    output::view::View,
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
        let flag = remedy::override_flag(Risk::ConsumerRestarts).filter(|_| !blocks.is_empty());
        return format!("Next: {}", without_plan(flag.unwrap_or_default()));
    };
    match &block.remedy {
        Some(Remedy::Migrate(migration)) => format!("Next: {}", remedy::command(migration).fixed("--plan")),
        _ => format!("Next, after you have resolved each block: {}", without_plan("--plan")),
    }
}
