//! Presents the coordinator's own refusals and warnings as named checks.

use zms_core::{
    metadata::name::TopicName,
    migration::{Blocker, Cause, Check, MigrationPlan, Mode, Warning},
    zmsctl,
};

use super::{client_access, rights};
use crate::migration::text::doctor;

pub(in crate::migration) const OTHERS: &str = "other-checks";
const REGISTRY: &str = "registry";
const CLUSTERS: &str = "clusters";
const CLIENTS: &str = "registered-clients";

/// Returns `true` if the other checks would be meaningless, or would only wait for the same unreachable cluster.
pub(super) fn prevents_checks(refusal: &Blocker) -> bool {
    matches!(
        refusal,
        Blocker::AnotherMove { .. }
            | Blocker::NoTopic
            | Blocker::AlreadyThere { .. }
            | Blocker::SameCluster { .. }
            | Blocker::NoSuchTopic { .. }
            | Blocker::NoAnswer { .. }
            | Blocker::Check(_)
    )
}

/// Replaces a refusal that reports a denied request with one that names the missing right.
pub(super) fn name_missing_right(topic: &TopicName, refusal: &mut Blocker) {
    let Blocker::NoAnswer { fact: query, reason } = refusal else { return };
    if reason.contains("TopicAuthorizationFailed") {
        let rights = if reason.contains("DescribeConfigs") {
            "DescribeConfigs"
        } else {
            "Describe and DescribeConfigs"
        };
        let check = rights::missing(
            &format!("{rights} on topic {topic}"),
            query.cluster(),
            "read the topic's settings",
        );
        *refusal = Blocker::Check(Box::new(check));
    }
}

pub(super) fn results(topic: &TopicName, mode: &Mode, survey: &MigrationPlan) -> Vec<Check> {
    let refusals = survey.refusals.iter().map(|refusal| from_refusal(topic, refusal));
    let warnings = survey.warnings.iter().filter(|warning| match warning {
        // The `history` check covers compaction in more detail.
        Warning::Compacted => false,
        // The refusal has the cause, and no right would remedy it.
        Warning::UnknownAccess { cluster, .. } | Warning::UnknownIdentity { cluster } => !survey
            .refusals
            .iter()
            .any(|it| matches!(it, Blocker::NoAnswer { fact, .. } if fact.cluster() == cluster)),
        _ => true,
    });
    let mut checks: Vec<Check> = refusals.chain(warnings.map(from_warning)).collect();
    if survey.refusals.iter().any(prevents_checks) {
        let remedy = "resolve the blocks above, then run the command again";
        checks.push(Check::unknown(OTHERS, "the remaining checks did not run", remedy));
        return checks;
    }
    let clusters = match mode {
        Mode::Forced => "the target responds; a forced migration does not need the source to respond",
        _ => "source and target respond, and are different clusters",
    };
    for (name, detail) in [
        (CLIENTS, "every registered client takes part in migrations"),
        (CLUSTERS, clusters),
        (REGISTRY, "the topic and its groups are on one cluster, and no migration is in progress"),
    ] {
        if checks.iter().all(|check| check.name != name) {
            checks.insert(0, Check::pass(name, detail));
        }
    }
    checks
}

pub(super) fn from_refusal(topic: &TopicName, refusal: &Blocker) -> Check {
    let (name, remedy) = match refusal {
        Blocker::Check(check) => return (**check).clone(),
        Blocker::AnotherMove { .. } => (REGISTRY, zmsctl!("migrate status {}", topic).to_string()),
        Blocker::NoTopic => (REGISTRY, "zmsctl topic list".to_owned()),
        Blocker::AlreadyThere { .. } | Blocker::SameCluster { .. } => {
            (CLUSTERS, "choose another target: zmsctl cluster list".to_owned())
        }
        Blocker::NoAnswer { fact: query, .. } => (CLUSTERS, doctor(query.cluster())),
        Blocker::NoSuchTopic { .. } => (CLUSTERS, "create the topic there".to_owned()),
        Blocker::FewerPartitions { .. } => ("target-topic", "add partitions on the target".to_owned()),
        Blocker::NotRegistered => (CLIENTS, "add --mode fast".to_owned()),
        Blocker::Legacy { .. } => (CLIENTS, "update the client, or add --legacy".to_owned()),
        Blocker::OutdatedClient(_) => (CLIENTS, "upgrade or stop that client".to_owned()),
        Blocker::MixedGroup { .. } => (CLIENTS, "give one of the consumers its own group".to_owned()),
        _ => (REGISTRY, "zmsctl doctor".to_owned()),
    };
    Check::block(name, refusal.to_string(), remedy).because(Cause::Refusal(Box::new(refusal.clone())))
}

fn from_warning(warning: &Warning) -> Check {
    let detail = warning.to_string();
    let check = match warning {
        Warning::WillBeCreated { .. } | Warning::WillBeOpened { .. } => Check::pass("target-topic", detail),
        Warning::WillRest { .. } => Check::pass(REGISTRY, detail),
        Warning::SettingDiffers { .. } => Check::warn(
            "target-settings",
            detail,
            "change the setting on the target, unless this is intended",
        ),
        Warning::MorePartitions { .. } => {
            Check::warn("target-topic", detail, "recreate the topic on the target, unless this is intended")
        }
        Warning::AccessLost { .. } => Check::warn(
            client_access::NAME,
            detail,
            "create that ACL on the target, unless the principal is unused",
        ),
        Warning::AccessChecked { cluster } => Check::warn(
            client_access::NAME,
            detail,
            format!("confirm that every client has credentials and ACLs for {cluster}"),
        ),
        Warning::UnknownAccess { cluster, .. } => {
            let remedy = format!("grant Describe and DescribeConfigs on the cluster resource of {cluster}");
            Check::unknown(client_access::NAME, detail, remedy)
        }
        Warning::UnknownIdentity { cluster } => Check::unknown(CLUSTERS, detail, doctor(cluster)),
        Warning::LegacyClient { .. } => Check::warn(CLIENTS, detail, "update the client, if order matters"),
        Warning::OutdatedClient(_) => Check::warn(CLIENTS, detail, "upgrade that client"),
        Warning::NobodyAtGroup { .. } => {
            Check::warn(CLIENTS, detail, "make sure that its consumers run if it has unread messages")
        }
        Warning::Suspended { group } => {
            Check::warn(CLIENTS, detail, zmsctl!("group set {} --suspend false", group).to_string())
        }
        _ => Check::warn(REGISTRY, detail, "zmsctl doctor"),
    };
    check.because(Cause::Warning(Box::new(warning.clone())))
}
