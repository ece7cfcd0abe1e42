//! The options `--retries` and `--dead-letters` of `group add` and `group set`.

use clap::Args;
use zms_core::zmsctl;
use zms_sdk_client::{GroupName, NameError};
use zms_sdk_operator::admin::{Admin, GroupMeta};

use crate::{
    context::Context,
    error::CommandError,
    ops::failure_topics::links::{
        LinkChoice, Role,
        inspection::Inspection,
        setup::{GroupChange, SetUp},
    },
    output::print::note,
};

#[derive(Debug, Args)]
pub(super) struct LinkArgs {
    /// Give the group the retry topic retry.GROUP. Whatever is missing is created and registered, with
    /// settings and a standby that suit the group's topics. With false, the group no longer names the topic,
    /// which stays.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "true|false")]
    retries: Option<bool>,
    /// Give the group a dead-letter topic in the same way. Several groups may share one. Default: the one
    /// that it has, or dlq.GROUP.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_parser = parse_choice, value_name = "TOPIC|false")]
    dead_letters: Option<LinkChoice>,
}

impl LinkArgs {
    /// Whether a topic is to be set up.
    pub(crate) fn adds(&self) -> bool {
        self.adds_retries() || self.dead_letters.as_ref().is_some_and(|it| *it != LinkChoice::None)
    }

    pub(super) fn adds_retries(&self) -> bool {
        self.retries == Some(true)
    }

    /// Returns the change that the options make to the entry of the group `name`.
    pub(crate) fn change(&self, name: &GroupName) -> Result<impl Fn(&mut GroupMeta) + use<>, CommandError> {
        let retries = self.retries.map(|wanted| if wanted { LinkChoice::Default } else { LinkChoice::None });
        let retries = retries.map(|choice| Role::Retries.resolve(name, &choice)).transpose();
        let retries = retries.map_err(CommandError::Usage)?;
        let dead_letters = self.dead_letters.as_ref().map(|choice| Role::DeadLetters.resolve(name, choice));
        let dead_letters = dead_letters.transpose().map_err(CommandError::Usage)?;
        let keeps_own = self.dead_letters == Some(LinkChoice::Default);
        Ok(move |group: &mut GroupMeta| {
            if let Some(topic) = &retries {
                group.retry_topic.clone_from(topic);
            }
            if let Some(topic) =
                dead_letters.as_ref().filter(|_| !keeps_own || group.dead_letter_topic.is_none())
            {
                group.dead_letter_topic.clone_from(topic);
            }
        })
    }
}

/// Creates and registers what the group's links lack, and prints each step.
pub(super) async fn set_up(
    context: &Context,
    admin: &Admin,
    group: GroupChange<'_>,
) -> Result<(), CommandError> {
    let inspection = Inspection::new(context, admin);
    let setup = Box::pin(SetUp::plan(&inspection, group)).await?;
    Box::pin(setup.carry_out(&inspection, |action| note(&format!("done: {action}")))).await?;
    for warning in &setup.warnings {
        note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Names the topics that stay after a group has given them up, or has been removed.
pub(super) fn note_unlinked(before: &GroupMeta, after: Option<&GroupMeta>) {
    for role in Role::ALL {
        if let Some(topic) =
            role.topic_of(before).filter(|it| Some(*it) != after.and_then(|after| role.topic_of(after)))
        {
            let reader = if role == Role::Retries {
                format!("{} && ", zmsctl!("group remove {}", topic))
            } else {
                String::new()
            };
            note(&format!(
                "the {role} {topic} stays; once nothing uses it: {reader}{}",
                zmsctl!("topic delete {}", topic)
            ));
        }
    }
}

fn parse_choice(text: &str) -> Result<LinkChoice, NameError> {
    // These words are valid topic names too, but nobody means them as such.
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(LinkChoice::Default),
        "false" | "no" | "off" | "none" => Ok(LinkChoice::None),
        _ => text.parse().map(LinkChoice::Topic),
    }
}
