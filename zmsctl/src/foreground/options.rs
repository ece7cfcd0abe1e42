//! The command-line options of a migration.

use std::{num::NonZeroU64, time::Duration};

use clap::{Args, ValueEnum};
use zms_sdk_client::ClusterName;
use zms_sdk_operator::migration::{CoordinatorConfig, FenceKind, MigrationOptions, Migrator, Mode, Risk};

use crate::{context::Context, error::CommandError, ops::migration::request::Request, time::parse_duration};

const CUTOVER: &str = "Cutover";
const RISKS: &str = "Overriding a blocking check";
const WAITS: &str = "Waiting times";

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum ModeArg {
    /// Keeps order per key. Producers pause briefly. All clients must use this SDK.
    #[default]
    Ordered,
    /// Keeps order per key with any producer, by fencing the old cluster while producers pause. Java producers do not
    /// pause: about 4 s of their sends fail under the config fence, and about 1 s under the acl fence.
    Strict,
    /// Keeps order per producer, without a pause.
    Fast,
    /// Switches immediately, for an old cluster that is down. Its backlog is consumed when it is back.
    Forced,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FenceArg {
    /// Topic settings that reject every record. Needs Kafka 2.6 and the right to alter the topic's settings.
    Config,
    /// An ACL that denies writes, which Java producers do not retry. Needs an authorizer and Alter on the cluster.
    Acl,
}

#[derive(Debug, Args)]
pub(crate) struct MigrationArgs {
    /// The target cluster.
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) to: ClusterName,
    #[command(flatten)]
    pub(crate) flags: MigrationFlags,
}

/// The options that do not depend on the target.
#[derive(Debug, Args)]
pub(crate) struct MigrationFlags {
    /// The ordering guarantee during the cutover.
    #[arg(long, value_enum, default_value_t)]
    mode: ModeArg,
    /// How the old cluster is closed for writes. The default is config where that is safe and permitted; otherwise the old
    /// cluster stays unfenced. Strict mode prefers acl while Java producers are registered.
    #[arg(long, value_enum, help_heading = CUTOVER)]
    fence: Option<FenceArg>,
    /// Allow Java clients, whose messages may be reordered. Java producers restart at the cutover: their
    /// sends throw or return code 401, typically for under 0.5 s. A Java-only group pauses for 3 to 5 s; see --plan.
    #[arg(long, help_heading = CUTOVER)]
    legacy: bool,
    /// The longest pause of producers in one cutover attempt. After it they resume on the old cluster until the next attempt.
    /// It is lowered to a third of the shortest delivery timeout. By default an attempt waits for the clients
    /// for 0.6 s or twice their recent round trips, and lasts 10 s at most.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION", help_heading = CUTOVER)]
    hold_limit: Option<Duration>,
    /// Leave the old cluster open after the cutover, until it has had no write for this long, such as 2m. Producers
    /// without the SDK can then move without a failed send, but their messages may be handled out of order. Choose
    /// more than the longest time between two of their sends. Needs --mode ordered or fast.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION", conflicts_with = "copy_history", help_heading = CUTOVER)]
    await_producers: Option<Duration>,
    /// Copy the retained records to the new cluster before the cutover. Existing groups skip them; new groups read them.
    #[arg(long, group = "copy")]
    pub(crate) copy_history: bool,
    /// Limit the copy to this many bytes per second, such as 20MiB, over all topics. Default: unlimited.
    #[arg(long, value_parser = copy_rate, value_name = "BYTES", requires = "copy")]
    pub(crate) copy_rate: Option<NonZeroU64>,
    /// Say whether a group without the SDK and without commits reads the whole topic at each start. With no,
    /// it gets start offsets behind the copied records. Repeatable.
    #[arg(long, value_parser = history_answer, value_name = "GROUP=yes|no", requires = "copy")]
    loads_history: Vec<(String, bool)>,
    /// Migrate although groups without the SDK are running. They receive no new messages until you restart them
    /// on the new cluster, when `zmsctl migrate wait` returns.
    #[arg(long)]
    accept_restarts: bool,

    #[command(flatten)]
    risks: RiskArgs,
}

/// One flag for each risk that blocks a migration.
#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, clippy::struct_field_names, reason = "each field is a flag")]
struct RiskArgs {
    /// Migrate even if some consumers can neither follow nor restart without a gap. This includes --accept-restarts.
    #[arg(long, help_heading = RISKS)]
    accept_stranded_consumers: bool,
    /// Migrate even if some producers cannot follow. Their sends fail once the old cluster is fenced.
    #[arg(long, help_heading = RISKS)]
    accept_stranded_producers: bool,
    /// Migrate even if the ACLs of the target appear to deny producers or consumers.
    #[arg(long, help_heading = RISKS)]
    accept_denied_clients: bool,
    /// Migrate a compacted topic even if its records stay on the old cluster.
    #[arg(long, help_heading = RISKS)]
    accept_history_loss: bool,
    /// Migrate even if the topic has fewer replicas on the target.
    #[arg(long, help_heading = RISKS)]
    accept_fewer_replicas: bool,
    /// Migrate even if the target is below its min.insync.replicas, so that sends with acks=all may fail.
    #[arg(long, help_heading = RISKS)]
    accept_under_min_isr: bool,
    /// Migrate even if the topic retains records or tombstones for less time, or fewer bytes, on the target.
    #[arg(long, help_heading = RISKS)]
    accept_shorter_retention: bool,
    /// Migrate even if the topic has a cleanup policy on the target that removes records which the source keeps.
    #[arg(long, help_heading = RISKS)]
    accept_cleanup_policy: bool,
    /// Migrate even if the topic has a smaller size limit on the target, so that large sends fail.
    #[arg(long, help_heading = RISKS)]
    accept_smaller_message_limit: bool,
    /// Migrate even if a check has had no answer from the brokers within --wait, and so has not ruled out its
    /// risk.
    #[arg(long, help_heading = RISKS)]
    accept_unchecked: bool,
}

impl RiskArgs {
    fn accepted(&self) -> impl Iterator<Item = Risk> {
        [
            self.accept_stranded_consumers.then_some(Risk::StrandedConsumers),
            self.accept_stranded_producers.then_some(Risk::StrandedProducers),
            self.accept_denied_clients.then_some(Risk::DeniedClients),
            self.accept_history_loss.then_some(Risk::HistoryLoss),
            self.accept_fewer_replicas.then_some(Risk::FewerReplicas),
            self.accept_under_min_isr.then_some(Risk::UnderMinIsr),
            self.accept_shorter_retention.then_some(Risk::ShorterRetention),
            self.accept_cleanup_policy.then_some(Risk::CleanupPolicy),
            self.accept_smaller_message_limit.then_some(Risk::SmallerMessageLimit),
            self.accept_unchecked.then_some(Risk::Unchecked),
        ]
        .into_iter()
        .flatten()
    }
}

impl MigrationArgs {
    pub(crate) fn mode(&self) -> Mode {
        self.flags.mode()
    }

    pub(crate) fn to_request(&self) -> Request {
        Request {
            to: self.to.clone(),
            mode: self.mode(),
            copies_history: self.flags.copy_history,
            options: self.to_options(),
        }
    }

    pub(crate) fn to_options(&self) -> MigrationOptions {
        self.flags.to_options(&self.to)
    }
}

impl MigrationFlags {
    /// A planner needs the sizes of the topics, which a dead source does not report.
    pub(crate) fn refuse_forced(&self, what: &str) -> Result<(), CommandError> {
        if self.mode() != Mode::Forced {
            return Ok(());
        }
        Err(CommandError::Usage(format!(
            "{what} needs a source that is up; use `cluster drain --to` with --mode forced"
        )))
    }

    /// Fails for the combinations that clap cannot express.
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if self.await_producers.is_some() && matches!(self.mode, ModeArg::Strict | ModeArg::Forced) {
            return Err(CommandError::Usage(
                "--await-producers needs --mode ordered or --mode fast".to_owned(),
            ));
        }
        Ok(())
    }

    pub(crate) fn mode(&self) -> Mode {
        match self.mode {
            ModeArg::Ordered => Mode::Ordered,
            ModeArg::Strict => Mode::Strict,
            ModeArg::Fast => Mode::Fast,
            ModeArg::Forced => Mode::Forced,
        }
    }

    pub(crate) fn to_options(&self, to: &ClusterName) -> MigrationOptions {
        let options = MigrationOptions::to(to.clone())
            .mode(self.mode())
            .hold_limit(self.hold_limit.unwrap_or_default());
        let options = self
            .risks
            .accepted()
            .chain(self.accept_restarts.then_some(Risk::ConsumerRestarts))
            .fold(options, MigrationOptions::accept);
        let options = match self.fence {
            Some(FenceArg::Config) => options.fence(FenceKind::Config),
            Some(FenceArg::Acl) => options.fence(FenceKind::Acl),
            None => options,
        };
        let options = self.await_producers.into_iter().fold(options, MigrationOptions::await_producers);
        let options = if self.copy_history { options.copy_history() } else { options };
        let answers = self.loads_history.iter();
        let options = answers.fold(options, |options, (group, loads)| options.loads_history(group, *loads));
        if self.legacy { options.accept_legacy() } else { options }
    }
}

/// The coordinator's waiting periods.
#[derive(Debug, Args)]
pub(crate) struct TimingArgs {
    /// How long the old cluster's end offsets must stay unchanged. Set it above the brokers'
    /// replica.lag.time.max.ms. Behind a write fence, 3 s suffice if the brokers confirm that every record is
    /// replicated.
    #[arg(long, default_value = "35s", value_parser = parse_duration, value_name = "DURATION", help_heading = WAITS)]
    replica_lag: Duration,
    /// The minimum time for which the old cluster is watched if it has no write fence, if Java clients can
    /// read the topic's entries, or if the topic has a broadcast group.
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "DURATION", help_heading = WAITS)]
    linger: Duration,
    #[command(flatten)]
    verify: VerifyArgs,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// How long to wait at the end for the new cluster to accept writes and for the consumers to join it.
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "DURATION", help_heading = WAITS)]
    pub(crate) verify_timeout: Duration,
}

impl TimingArgs {
    pub(crate) async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        let (name, lag, linger) = (coordinator_name(), self.replica_lag, self.linger);
        let config = CoordinatorConfig { name, lag, linger, ..CoordinatorConfig::default() };
        Ok(context.migrator_with(config).await?.verify_timeout(self.verify.verify_timeout))
    }
}

/// Returns a migrator with the default waiting periods.
pub(crate) async fn migrator(context: &Context) -> Result<Migrator, CommandError> {
    let config = CoordinatorConfig { name: coordinator_name(), ..CoordinatorConfig::default() };
    context.migrator_with(config).await
}

pub(crate) fn copy_rate(text: &str) -> Result<NonZeroU64, String> {
    let bytes = zms_core::metadata::input::size(text.strip_suffix("/s").unwrap_or(text));
    bytes
        .and_then(NonZeroU64::new)
        .ok_or_else(|| "expected bytes per second above 0, such as 512KiB or 20MiB".to_owned())
}

/// Brokers accept any character in a group's name, so the last `=` ends it.
fn history_answer(text: &str) -> Result<(String, bool), String> {
    match text.rsplit_once('=').filter(|(group, _)| !group.is_empty()) {
        Some((group, "yes")) => Ok((group.to_owned(), true)),
        Some((group, "no")) => Ok((group.to_owned(), false)),
        _ => Err("expected GROUP=yes or GROUP=no".to_owned()),
    }
}

/// The coordinator name that is stored in the migration record.
fn coordinator_name() -> String {
    match std::env::var("USER") {
        Ok(user) => format!("zmsctl of {user}"),
        Err(_) => "zmsctl".to_owned(),
    }
}
