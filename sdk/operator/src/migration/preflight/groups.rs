//! Summarizes each group of a planned migration in one row.

use serde::Serialize;
use zms_core::{
    metadata::name::GroupName,
    migration::{Cause, Warning},
};

use super::{Preflight, context::Context};

/// One row of a plan.
#[derive(Debug, Clone, Serialize)]
pub struct PlannedGroup {
    /// The group's name.
    pub name: String,
    /// `sdk`, `zms`, `plain`, `share`, or `registered` for a stopped group that is not known to be plain.
    pub client: &'static str,
    /// Whether it has a member, if that is known.
    pub running: Option<bool>,
    /// The unread offsets, which are counted only for a plain group.
    pub unread: Option<u64>,
    /// The effect of the migration on the group.
    pub next: String,
    /// The cause of the check that says the same as this row.
    #[serde(skip)]
    pub stands_for: Option<Cause>,
}

/// Adds the rows. The coordinator takes a registered plain group for a stopped one, so that warning is removed.
pub(super) fn add_to(preflight: &mut Preflight, context: &Context<'_>) {
    let mut rows = std::mem::take(&mut *context.plain_rows.lock());
    for group in context.state.groups.keys() {
        let warning = Warning::NobodyAtGroup { group: group.clone() };
        let cause = Cause::Warning(Box::new(warning.clone()));
        if rows.iter().any(|row| row.name == group.as_str()) {
            preflight.survey.warnings.retain(|it| *it != warning);
            preflight.checks.retain(|check| check.cause != cause);
        } else {
            rows.push(registered(context, group, cause));
        }
    }
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    preflight.groups = rows;
}

fn registered(context: &Context<'_>, group: &GroupName, stands_for: Cause) -> PlannedGroup {
    let has_sdk =
        context.state.members.get(group).is_some_and(|members| members.values().any(Option::is_some));
    let client = match context.is_running(group) {
        true if has_sdk => "sdk",
        true => "zms",
        false => "registered",
    };
    let next = if has_sdk || context.is_forced() {
        "follows by itself".to_owned()
    } else {
        format!("switches once it has no unread record on {}", context.source)
    };
    PlannedGroup {
        name: group.to_string(),
        client,
        running: Some(context.is_running(group)),
        unread: None,
        next,
        stands_for: Some(stands_for),
    }
}
