//! The options of a drain, which are stored so that a later command can continue with them.

use std::num::NonZeroU16;

use clap::{ArgGroup, ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};
use glob::Pattern;
use zms_core::metadata::PoolSettings;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::MigrationOptions;

use crate::{
    context::Context,
    error::CommandError,
    foreground::options::{MigrationFlags, TimingArgs},
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").args(["to", "to_pool"])))]
pub(super) struct Choices {
    /// The target cluster. Without a target, the command continues the cluster's last drain with its options.
    #[arg(long, value_name = "CLUSTER")]
    pub(super) to: Option<ClusterName>,
    /// Spread the topics over the other clusters of this pool, within their limits.
    #[arg(long, value_parser = PoolSettings::parse_name, value_name = "POOL")]
    pub(super) to_pool: Option<String>,
    /// Like --copy-history, for only the topics that match this pattern. Repeatable.
    #[arg(long, value_name = "GLOB", group = "copy")]
    copy_history_of: Vec<Pattern>,
    /// The number of topics to migrate at a time. Topics that share a group start together.
    #[arg(long, default_value = "50", value_name = "NUMBER")]
    pub(super) concurrency: NonZeroU16,
    /// Exit with 0 even if unregistered topics remain on the cluster.
    #[arg(long)]
    pub(super) accept_unregistered_topics: bool,
    #[command(flatten)]
    pub(super) flags: MigrationFlags,
    #[command(flatten)]
    pub(super) timing: TimingArgs,
}

impl Choices {
    /// Of two values for one option, the later applies.
    pub(super) fn parse(options: &[String]) -> Result<Self, CommandError> {
        let matches =
            Self::command().no_binary_name(true).args_override_self(true).try_get_matches_from(options);
        let choices = matches.and_then(|matches| Self::from_arg_matches(&matches)).map_err(|error| {
            let reason = error.to_string();
            let reason = reason.lines().next().unwrap_or_default().trim_start_matches("error: ");
            CommandError::Usage(format!("the drain cannot run with `{}`: {reason}", options.join(" ")))
        })?;
        choices.flags.validate()?;
        Ok(choices)
    }

    fn command() -> Command {
        Self::augment_args(Command::new("drain"))
    }

    pub(super) fn has_target(&self) -> bool {
        self.to.is_some() || self.to_pool.is_some()
    }

    pub(super) fn copies(&self, topic: &str) -> bool {
        self.flags.copy_history || self.copy_history_of.iter().any(|pattern| pattern.matches(topic))
    }

    /// Returns the options of each topic, for any target. Fails if a pattern matches no topic, because a
    /// misspelled one would leave that history behind.
    pub(super) async fn options(
        &self,
        context: &Context,
    ) -> Result<impl Fn(&ClusterName) -> MigrationOptions, CommandError> {
        let entries = if self.copy_history_of.is_empty() {
            Vec::new()
        } else {
            context.admin().await?.topics().await?
        };
        let mut copied = std::collections::BTreeSet::new();
        for pattern in &self.copy_history_of {
            let mut matching = entries.iter().filter(|entry| pattern.matches(&entry.name)).peekable();
            if matching.peek().is_none() {
                return Err(CommandError::Missing(format!("no registered topic matches {pattern}")));
            }
            copied.extend(matching.flat_map(|entry| TopicName::new(&entry.name)));
        }
        Ok(move |to: &ClusterName| self.flags.to_options(to).copy_history_of(copied.clone()))
    }
}

/// The [`Choices`] on the command line, as the words that state them again.
#[derive(Debug)]
pub(super) struct Given(pub(super) Vec<String>);

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut words = Vec::new();
        for argument in Choices::command().get_arguments() {
            let (id, flag) = (argument.get_id().as_str(), argument.get_long().unwrap_or_default());
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            if argument.get_action().takes_values() {
                let values = matches.get_raw(id).into_iter().flatten();
                words.extend(values.map(|value| format!("--{flag}={}", value.to_string_lossy())));
            } else {
                words.push(format!("--{flag}"));
            }
        }
        Ok(Self(words))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|given| *self = given)
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        Choices::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Choices::augment_args_for_update(command)
    }
}
