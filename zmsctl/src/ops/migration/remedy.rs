//! Spells the remedies of checks for the command line.

use zms_core::command::Command;
use zms_sdk_operator::migration::{Check, CheckStatus, JointMigration, MigrationError, Remedy, Risk};

/// Returns the remedy of a check, preceded by the flag that overrides it. A command stays at the end, to be
/// copied.
pub(crate) fn with_override(check: &Check) -> Option<String> {
    let remedy = text(check.remedy.as_ref()?);
    Some(match check.risk.and_then(override_flag).filter(|_| check.status == CheckStatus::Block) {
        Some(flag) => format!("accept this with {flag}, or {remedy}"),
        None => remedy,
    })
}

/// Returns the remedy of a check, which is empty if the check has passed.
pub(crate) fn of(check: &Check) -> String {
    check.remedy.as_ref().map_or_default(text)
}

pub(crate) fn text(remedy: &Remedy) -> String {
    match remedy {
        Remedy::Migrate(migration) => command(migration).into(),
        Remedy::KeepSource { then_accept, .. } if let Some(flag) = override_flag(*then_accept) => {
            format!("{remedy}; `zmsctl cluster drain` then takes {flag}")
        }
        _ => remedy.to_string(),
    }
}

pub(crate) fn command(migration: &JointMigration) -> Command {
    migration.command(|command, risk| command.fixed(override_flag(risk).unwrap_or_default()))
}

/// Returns the message of an error, with the remedies of a failed verification spelled by [`text`].
pub(crate) fn in_error(error: &MigrationError) -> String {
    let mut error = error.clone();
    if let MigrationError::Unverified { failures, .. } = &mut error {
        for remedy in failures.iter_mut().filter_map(|check| check.remedy.as_mut()) {
            *remedy = text(remedy).into();
        }
    }
    error.to_string()
}

/// Returns the flag that accepts `risk`.
pub(crate) fn override_flag(risk: Risk) -> Option<&'static str> {
    match risk {
        Risk::ConsumerRestarts => Some("--accept-restarts"),
        Risk::StrandedConsumers => Some("--accept-stranded-consumers"),
        Risk::StrandedProducers => Some("--accept-stranded-producers"),
        Risk::DeniedClients => Some("--accept-denied-clients"),
        Risk::HistoryLoss => Some("--accept-history-loss"),
        Risk::FewerReplicas => Some("--accept-fewer-replicas"),
        Risk::UnderMinIsr => Some("--accept-under-min-isr"),
        Risk::ShorterRetention => Some("--accept-shorter-retention"),
        Risk::CleanupPolicy => Some("--accept-cleanup-policy"),
        Risk::SmallerMessageLimit => Some("--accept-smaller-message-limit"),
        Risk::UnorderedClients => Some("--accept-unordered-clients"),
        Risk::UncompactedKeys => Some("--accept-uncompacted-keys"),
        Risk::SkippedRecords => Some("--accept-loss"),
        Risk::Unchecked => Some("--accept-unchecked"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use zms_sdk_operator::migration::Mode;

    use super::*;

    #[test]
    fn only_the_command_line_spells_an_accepted_risk() {
        let migration = JointMigration {
            topics: ["orders", "-pay"].map(|name| name.parse().unwrap()).into(),
            to: "b".parse().unwrap(),
            mode: Mode::Ordered,
            accepts_legacy: false,
            copies_history: true,
            history_loaders: [].into(),
            accepted: vec![Risk::ConsumerRestarts],
            awaits_producers: None,
        };
        assert_eq!(
            command(&migration).fixed("--plan").to_string(),
            "zmsctl topic migrate orders --to b --copy-history --accept-restarts --plan -- -pay"
        );
        let check = Check::block("linked-topics", "it is linked", Remedy::Migrate(Box::new(migration)));
        assert_eq!(
            check.to_string(),
            "it is linked (do: accept the same risks in: zmsctl topic migrate orders --to b --copy-history -- -pay)"
        );
    }
}
