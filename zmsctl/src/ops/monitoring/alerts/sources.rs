//! The connections that all rules share.

use std::{sync::Arc, time::Duration};

use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::{Admin, AdminError};

use super::{
    loads::Loads,
    rule::{Metric, Rule},
};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::{offset_reader::OffsetReader, offsets::broadcast_notice, target::Target},
        monitoring::traffic::StatsReader,
    },
    pattern::has_wildcard,
};

pub(crate) struct Sources {
    pub(crate) brokers: Arc<OffsetReader>,
    /// Opened only if a rule needs client statistics.
    pub(super) reader: Option<StatsReader>,
    pub(super) loads: Loads,
    pub(super) note: fn(&str),
}

impl Sources {
    /// Fails for a rule that can never be measured. `note` receives warnings.
    pub(crate) async fn open(
        context: &Context,
        rules: &[Rule],
        note: fn(&str),
    ) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        Self::check_groups(&admin, rules).await?;
        let needed = rules.iter().filter_map(|rule| match rule.metric {
            Metric::Lag | Metric::Age | Metric::Load => None,
            Metric::Rate(kind) | Metric::Failures(kind) => Some((rule, kind)),
        });
        let needed: Vec<_> = needed.collect();
        let reader =
            if needed.is_empty() { None } else { Some(StatsReader::open(context, &admin, note).await?) };
        if let Some(reader) = &reader {
            for (rule, kind) in needed {
                let target = Target::read(&admin, kind, &rule.name).await;
                let is_missing = matches!(target, Err(CommandError::Admin(AdminError::Missing { .. })));
                if is_missing && !has_wildcard(&rule.name) {
                    let missing = format!("{rule}: {} is not in the registry", rule.name);
                    if !reader.has(kind) {
                        return Err(CommandError::Missing(missing));
                    }
                    note(&format!("warning: {missing}; without reports its value is 0"));
                } else if matches!(rule.metric, Metric::Failures(_)) && !reader.has(kind) {
                    let reason = "needs the clients' statistics, for which the registry has no topic";
                    return Err(CommandError::Missing(format!("{rule}: {reason}")));
                }
            }
            reader.caught_up(context.timeout(), note).await;
        }
        Ok(Self {
            note,
            brokers: Arc::new(OffsetReader::new(admin, context.timeout())),
            reader,
            loads: Loads::new(context),
        })
    }

    /// Refuses lag and age rules for broadcast groups. A group that cannot be read now is accepted.
    async fn check_groups(admin: &Admin, rules: &[Rule]) -> Result<(), CommandError> {
        for rule in rules.iter().filter(|rule| matches!(rule.metric, Metric::Lag | Metric::Age)) {
            let Ok(name) = GroupName::new(&rule.name) else { continue };
            if admin.group(&name).await.is_ok_and(|group| group.broadcast) {
                let instead = format!("watch failures({name}) or rate({name}) instead");
                return Err(CommandError::Refused(format!("{rule}: {}; {instead}", broadcast_notice(&name))));
            }
        }
        Ok(())
    }

    pub(crate) async fn close(self: Arc<Self>, timeout: Duration) {
        self.loads.context.close().await;
        if let Some(reader) = Arc::into_inner(self).and_then(|sources| sources.reader) {
            reader.close(timeout).await;
        }
    }
}
