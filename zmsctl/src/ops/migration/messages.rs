//! Describes the phases of a migration, and the remedy for each blocker.

use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{Blocker, MigrationProgress, Mode, Phase};

/// The phases in which a migration can be aborted.
const ABORTABLE: [Phase; 4] = [Phase::Init, Phase::Prepare, Phase::Fence, Phase::Cut];

/// Returns the phases of a migration in this mode, in order.
pub(crate) fn phases(mode: &Mode) -> &'static [Phase] {
    use Phase::{Closing, Cut, Drain, Fence, Init, Prepare, Settle};
    match mode {
        Mode::Grow => &[Prepare, Fence, Cut],
        Mode::Strict => &[Init, Prepare, Fence, Cut, Drain, Closing],
        Mode::Fast => &[Init, Prepare, Settle, Drain, Closing],
        Mode::Forced => &[Init, Prepare, Closing],
        Mode::Ordered | Mode::Unknown(_) => &[Init, Prepare, Fence, Drain, Closing],
    }
}

pub(crate) fn describe_phase(mode: &Mode, phase: &Phase, from: &str, to: &str) -> String {
    match phase {
        Phase::Prepare if mode.is_grow() => "clients confirm that they can pause".to_owned(),
        Phase::Fence if mode.is_grow() => "clients pause, and the end offsets become the barrier".to_owned(),
        Phase::Cut if mode.is_grow() => {
            format!(
                "{to} adds the partitions, and producers resume; each group then handles its messages before the barrier first"
            )
        }
        Phase::Prepare if *mode == Mode::Forced => {
            format!("all clients switch to {to} at once, without waiting for {from}")
        }
        Phase::Closing if *mode == Mode::Forced => {
            format!("once {from} is back, it is closed for writes, and its backlog is consumed")
        }
        Phase::Idle => "no migration is in progress".to_owned(),
        Phase::Init => format!("each group's start offsets on {to} are recorded"),
        Phase::Prepare => format!("clients connect to {to}, and keep using {from}"),
        Phase::Fence => {
            format!("producers pause, finish their in-flight sends to {from}, and cut over to {to}")
        }
        Phase::Cut => format!("producers pause, {from} is closed for writes, and they cut over to {to}"),
        Phase::Settle => format!("each producer cuts over to {to} once its sends to {from} have finished"),
        Phase::Drain => {
            format!("producers are on {to}; each group consumes its backlog on {from}, then follows")
        }
        Phase::Closing => {
            format!(
                "traffic is on {to}; {from} is closed for writes if it can be fenced, and late messages are consumed"
            )
        }
        Phase::Unknown(what) => format!("{what} is not known to this version"),
    }
}

/// Describes the current phase with its position: `drain (4 of 5): …`.
pub(crate) fn current_phase(progress: &MigrationProgress) -> String {
    let (from, to) = (cluster_name(progress.from.as_ref()), cluster_name(progress.to.as_ref()));
    if let [Blocker::Unverified { .. }, ..] = progress.waits_for[..] {
        return format!("verifying that {to} accepts writes and that the consumers have joined it");
    }
    if let [Blocker::TooSoon { .. }] = progress.waits_for[..] {
        return "waiting to start, until no request of the previous migration can be in flight".to_owned();
    }
    let text = if is_refencing_target(progress) {
        format!("the topic stays on {from}; {to} is closed for writes again, and late messages are consumed")
    } else {
        describe_phase(&progress.mode, &progress.phase, from, to)
    };
    let phases = phases(&progress.mode);
    match phases.iter().position(|phase| *phase == progress.phase) {
        Some(at) => format!("{} ({} of {}): {text}", progress.phase, at + 1, phases.len()),
        None => format!("{}: {text}", progress.phase),
    }
}

fn cluster_name(cluster: Option<&ClusterName>) -> &str {
    cluster.map_or("?", ClusterName::as_str)
}

/// Whether an aborted migration is restoring the fence that it removed from the target.
fn is_refencing_target(progress: &MigrationProgress) -> bool {
    progress.phase == Phase::Closing && progress.left.is_some() && progress.left == progress.to
}

/// Describes the state in which an interrupted command leaves the migration, and how to continue. `seen` is the last
/// state that it displayed.
pub(crate) fn stopped(seen: &MigrationProgress, now: &MigrationProgress) -> String {
    let (topic, phase) = (&now.topic, &now.phase);

    let effect = match phase {
        Phase::Idle if seen.phase == Phase::Idle => {
            return format!("interrupted; no migration of {topic} is in progress, and nothing has changed");
        }
        Phase::Idle if seen.mode.is_grow() => {
            return format!(
                "interrupted; the partition increase of {topic} has ended, and the same command shows its outcome or repeats it"
            );
        }
        Phase::Idle => {
            return format!(
                "interrupted; the migration of {topic} has ended\n  history: {}\n  verify:  {}",
                zmsctl!("migrate history {}", topic),
                zmsctl!("migrate verify {}", topic)
            );
        }
        Phase::Fence => "producers are paused until the hold limit expires".to_owned(),
        Phase::Cut => "producers are paused until the migration is resumed; resume it now".to_owned(),
        Phase::Settle => {
            format!("messages sent to {} are not consumed until it is resumed", cluster_name(now.to.as_ref()))
        }
        _ => "it does not advance until it is resumed".to_owned(),
    };
    format!(
        "interrupted; the migration of {topic} is in phase {phase}: {effect}\n  resume:   {}\n  rollback: {}",
        zmsctl!("migrate resume {}", topic),
        rollback_command(now)
    )
}

/// Returns the command that puts the topic back on its source cluster.
pub(crate) fn rollback_command(progress: &MigrationProgress) -> String {
    let topic = &progress.topic;
    match (&progress.phase, &progress.from) {
        (phase, _) if ABORTABLE.contains(phase) => zmsctl!("migrate abort {}", topic).to_string(),
        (_, Some(from)) => format!("once it has ended, {}", zmsctl!("topic migrate {} --to {}", topic, from)),
        (_, None) => zmsctl!("migrate status {}", topic).to_string(),
    }
}

/// Returns the remedy for a blocker of a running migration. For unresponsive brokers, it depends on the phase.
pub(crate) fn remedy_in_phase(progress: &MigrationProgress, blocker: &Blocker) -> Option<String> {
    let topic = &progress.topic;
    if progress.mode.is_grow() && matches!(blocker, Blocker::UnknownWriter { .. }) {
        return Some(format!(
            "stop that producer, or {} and use --accept-unordered-clients",
            zmsctl!("migrate abort {}", topic)
        ));
    }
    if progress.phase != Phase::Idle && matches!(blocker, Blocker::Legacy { .. }) {
        return Some(format!(
            "a running migration keeps its flags, so first run {}",
            zmsctl!("migrate abort {}", topic)
        ));
    }
    let check = remedy(topic, blocker)?;
    let cluster = match blocker {
        Blocker::NoAnswer { fact, .. } => fact.cluster(),
        Blocker::NotYet { cluster, .. } | Blocker::Failed { cluster, .. } => cluster,
        _ => return Some(check),
    };
    let is_source = progress.from.as_ref() == Some(cluster);
    let alternative = match progress.phase {
        Phase::Init | Phase::Prepare | Phase::Fence => zmsctl!("migrate abort {}", topic),
        Phase::Cut | Phase::Settle | Phase::Drain if is_source => {
            zmsctl!("migrate resume {} --source-is-dead", topic)
        }
        Phase::Closing if progress.left.as_ref() == Some(cluster) => {
            zmsctl!("migrate finish {} --accept-stragglers", topic)
        }
        _ => return Some(check),
    };
    Some(format!("{check}; if {cluster} does not recover: {alternative}"))
}

/// Returns the remedy for a blocker, if its own message does not give one.
pub(crate) fn remedy(topic: &TopicName, blocker: &Blocker) -> Option<String> {
    let (resume, abort) = (zmsctl!("migrate resume {}", topic), zmsctl!("migrate abort {}", topic));
    let finish = zmsctl!("migrate finish {} --accept-stragglers", topic);
    Some(match blocker {
        Blocker::AnotherMove { phase, .. } if *phase == Phase::Closing.to_string() => {
            format!("{} shows what it waits for; {resume} continues it", zmsctl!("migrate status {}", topic))
        }
        Blocker::AnotherMove { phase, .. } => {
            let resume = format!("{resume} (with --source-is-dead if the old cluster is down)");
            if ABORTABLE.iter().any(|abortable| abortable.to_string() == *phase) {
                format!("{resume}, or {abort}")
            } else {
                resume
            }
        }
        Blocker::Check(check) => return super::remedy::with_override(check),
        Blocker::TooLate { .. } => resume.to_string(),
        Blocker::NoTopic => "zmsctl topic list".to_owned(),
        Blocker::GroupElsewhere { group, topic_on, .. } => {
            zmsctl!("group set {} --cluster {}", group, topic_on).to_string()
        }
        Blocker::Gated { path } => match path.rsplit_once('/') {
            Some(("/zms/topic", name)) => zmsctl!("topic set {} --no-gate", name).to_string(),
            Some((_, name)) => zmsctl!("group set {} --no-gate", name).to_string(),
            None => return None,
        },
        Blocker::NoSuchTopic { cluster } => {
            format!(
                "create it with its usual --replication and --config: {}",
                zmsctl!("topic create {} --cluster {} --partitions <number>", topic, cluster)
            )
        }
        Blocker::FewerPartitions { to, from_count, .. } => {
            format!("add partitions to the topic on {to} with Kafka's own tools: {from_count} in all")
        }
        Blocker::NoAnswer { fact, .. } => zmsctl!("doctor --cluster {}", fact.cluster()).to_string(),
        Blocker::NotYet { cluster, .. } | Blocker::Failed { cluster, .. } => {
            zmsctl!("doctor --cluster {}", cluster).to_string()
        }
        Blocker::UnknownWriter { .. } => {
            format!(
                "stop that producer, or {abort} and use --mode strict --accept-stranded-producers, after \
                 which its sends fail until it uses the new cluster"
            )
        }
        Blocker::NoFence { .. } => {
            format!("choose another --mode or --fence; end a running migration first with {abort}")
        }
        Blocker::JavaProducerNotLeft { .. } | Blocker::UnfencedWriter { .. } => {
            format!("restart or stop that producer, or leave its records behind with {finish}")
        }
        Blocker::CopyRefused { .. } => {
            format!("after the fix {resume}, or {abort}")
        }
        Blocker::CopyInterrupted { .. } => {
            format!("if this repeats, check both clusters with zmsctl doctor, or {abort}")
        }
        Blocker::SourceUnconfirmed { cluster } => {
            zmsctl!("topic reopen {} --cluster {}", topic, cluster).to_string()
        }
        Blocker::BacklogUnchecked { group, .. } => format!(
            "wait for the group; if it stops advancing, fix the cause (the check needs Read on topic \
             {topic}), or leave its backlog unread with {}",
            zmsctl!("migrate skip-group {} {}", topic, group)
        ),
        Blocker::Conflict { needed, .. } => {
            format!("set the entry to {needed} with the tool that changed it, such as ZMS's console")
        }
        Blocker::OutdatedClient(_) | Blocker::UnpausedInCopy { .. } | Blocker::UnorderedClient { .. } => {
            "update or stop that client".to_owned()
        }
        Blocker::PendingDeliveries { .. } => {
            format!(
                "a delay ends by itself, and retries need a running consumer; or leave them behind with \
                 {finish}"
            )
        }
        Blocker::OpenTransaction { .. } => "end the transaction, or wait for its timeout".to_owned(),
        Blocker::GroupBehind { group, suspended: true, .. } => {
            zmsctl!("group set {} --suspend false", group).to_string()
        }
        Blocker::GroupBehind { group, cluster, .. } => {
            format!(
                "restart its consumers if this shows no member: {}",
                zmsctl!("group lag {} --cluster {}", group, cluster)
            )
        }
        Blocker::ForeignMembers { .. } => {
            "stop those consumers that `zmsctl clients` does not list, or give them the services' ZMS_ZK_AUTH"
                .to_owned()
        }
        Blocker::GroupBusy { .. } => "stop those consumers".to_owned(),
        _ => return remedy_for_client(topic, blocker),
    })
}

/// Returns the remedy for a client that is slow to acknowledge.
fn remedy_for_client(topic: &TopicName, blocker: &Blocker) -> Option<String> {
    Some(match blocker {
        Blocker::ProducerNotReady { .. }
        | Blocker::MemberNotReady { .. }
        | Blocker::MemberSilent { .. }
        | Blocker::ProducerNotQuiet { .. }
        | Blocker::ProducerNotLeft { .. } => {
            "if this lasts a minute, check the log of that instance, or restart it".to_owned()
        }
        Blocker::SlowProducer { .. } => {
            "stop that instance, or repair its connection to the brokers; the migration then continues"
                .to_owned()
        }
        Blocker::ProducerSilent { .. } => format!(
            "if this lasts a minute, stop that instance, and the migration continues; to pause everyone for \
             it instead, {} and start again with --hold-limit 10s",
            zmsctl!("migrate abort {}", topic)
        ),
        Blocker::BackOff { failed: 2.., .. } => format!(
            "stop the instances that have delayed the cutover, and any unregistered producer; to pause \
             everyone for longer instead, {} and start again with --hold-limit 10s",
            zmsctl!("migrate abort {}", topic)
        ),
        _ => return None,
    })
}
