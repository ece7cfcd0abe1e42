//! The commands that work with only `ZMS_KAFKA`.
//!
//! They run unchanged on a registry in memory. This module first gives that the entries which the brokers
//! imply, and refuses each command and option whose effect would be lost with it.

use std::collections::BTreeSet;

use clap::{ArgMatches, CommandFactory, parser::ValueSource};
use zms_core::{consumer::retry_topic, metadata::unregistered};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, Format};

use crate::{
    cli::Cli,
    context::{Context, NO_REGISTRY},
    error::CommandError,
    ops::{brokers::Brokers, failure_topics::letters::journal},
    pattern::has_wildcard,
};

const SUPPORTED: &str = "With only ZMS_KAFKA, these commands work: topic create, topic tail, produce, \
                         group add with --retries or --dead-letters, group lag, dlq list and dlq replay";

/// Prepares the registry for the command in `matches`, or refuses it.
pub(crate) async fn prepare(context: &Context, matches: &ArgMatches) -> Result<(), CommandError> {
    let invocation = Invocation::of(matches);
    let admin = &context.admin().await?;
    match invocation.path.as_str() {
        "produce" | "topic tail" => Ok(()),
        "topic create" => invocation.allow_only(&["name", "partitions", "replication", "config"]),
        "group add" if invocation.given.iter().any(|(id, _)| id == "retries" || id == "dead_letters") => {
            invocation.allow_only(&["name", "topic", "retries", "dead_letters"])?;
            // A service reads its retries without an entry, so the command must not report one as its work.
            add_retry_reader(admin, invocation.group("name")).await
        }
        "group lag" => {
            invocation.allow_only(&["name"])?;
            let group = invocation.group("name");
            if has_wildcard(group.as_str()) {
                return Err(CommandError::Usage(format!("a pattern needs a registry, and {NO_REGISTRY}")));
            }
            if !add_group(context, admin, group).await? {
                return Err(CommandError::Missing(format!("group {group} has neither members nor offsets")));
            }
            journal::load(context, &unregistered::cluster()).await
        }
        "dlq list" | "dlq replay" => {
            add_group(context, admin, invocation.group("group")).await?;
            journal::load(context, &unregistered::cluster()).await
        }
        path if path.starts_with("config ") => Ok(()),
        _ => Err(CommandError::Usage(format!("{NO_REGISTRY}. {SUPPORTED}"))),
    }
}

struct Invocation<'a> {
    /// The names of the command and its parents.
    path: String,
    matches: &'a ArgMatches,
    /// The id and the spelling of each argument of the command itself that is on the command line.
    given: Vec<(String, String)>,
}

impl<'a> Invocation<'a> {
    fn of(mut matches: &'a ArgMatches) -> Self {
        let root = Cli::command();
        let (mut command, mut names) = (&root, Vec::new());
        while let Some((name, inner)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name).unwrap_or(command), inner);
            names.push(name);
        }
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        let given = command.get_arguments().filter(|argument| is_given(argument.get_id().as_str()));
        let given = given.map(|it| (it.get_id().to_string(), it.get_long().unwrap_or_default().to_owned()));
        Self { path: names.join(" "), matches, given: given.collect() }
    }

    fn allow_only(&self, allowed: &[&str]) -> Result<(), CommandError> {
        let refused = self.given.iter().find(|(id, _)| !allowed.contains(&id.as_str()));
        refused.map_or(Ok(()), |(_, long)| {
            Err(CommandError::Usage(format!("--{long} needs a registry, and {NO_REGISTRY}")))
        })
    }

    fn group(&self, id: &str) -> &'a GroupName {
        self.matches.get_one(id).expect("the command requires it")
    }
}

/// Does nothing if the group's name is too long for a retry topic.
async fn add_retry_reader(admin: &Admin, group: &GroupName) -> Result<(), CommandError> {
    let Ok((topic, reader)) = retry_topic::names_for(group) else { return Ok(()) };
    admin.add_group(&reader, Format::Json, &topic, |_| ()).await?;
    Ok(())
}

/// Writes the entry of a group, with the topics that the brokers know it for. Returns `false` if there are
/// none.
async fn add_group(context: &Context, admin: &Admin, name: &GroupName) -> Result<bool, CommandError> {
    let brokers = Brokers::connect(admin, &unregistered::cluster(), context.timeout()).await?;
    let group = brokers.group(name.as_str()).await?;
    let assigned = group.members.iter().flat_map(|member| member.assignment.keys());
    let topics: BTreeSet<_> = assigned.chain(group.offsets.keys()).flat_map(TopicName::new).collect();
    let topics = Vec::from_iter(topics);
    let Some(first) = topics.first() else { return Ok(false) };
    let existing = async |topic: Option<TopicName>| match topic {
        Some(topic) => brokers.topic(&topic).await.map(|found| found.map(|_| topic)),
        None => Ok(None),
    };
    let retries = existing(retry_topic::names_for(name).ok().map(|(topic, _)| topic)).await?;
    if retries.is_some() {
        add_retry_reader(admin, name).await?;
    }
    let dead_letters = existing(TopicName::new(format!("dlq.{name}")).ok()).await?;
    let adding = admin.add_group(name, Format::Json, first, |entry| {
        entry.set_topics(&topics);
        (entry.retry_topic, entry.dead_letter_topic) = (retries.clone(), dead_letters.clone());
    });
    Ok(adding.await.map(|_| true)?)
}
