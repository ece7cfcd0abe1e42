//! Refuses the edits that would leave a group with a retry or dead-letter topic that it cannot use.

use zms_core::{
    consumer::retry_topic,
    metadata::{
        GroupMeta,
        name::{GroupName, TopicName},
    },
};

use super::{Entry, error::AdminError};

/// Describes the groups whose entries name `topic` as their retry topic or dead-letter topic.
pub(super) fn linking_groups(topic: &TopicName, groups: &[Entry<GroupMeta>]) -> impl Iterator<Item = String> {
    groups.iter().filter_map(move |entry| {
        let group = entry.meta.as_ref().ok()?.as_ref()?;
        let links = [("retries", &group.retry_topic), ("dead letters", &group.dead_letter_topic)];
        let (content, _) = links.into_iter().find(|(_, link)| link.as_ref() == Some(topic))?;
        Some(format!("group {}, whose {content} it holds", entry.name))
    })
}

/// Refuses only new faults, so that an existing one does not block the fix of another.
pub(super) fn check_links(name: &GroupName, before: &GroupMeta, after: &GroupMeta) -> Result<(), AdminError> {
    let known = faults(name, before);
    match faults(name, after).into_iter().find(|fault| !known.contains(fault)) {
        None => Ok(()),
        Some(Fault { field, reason }) => Err(AdminError::invalid(field, reason)),
    }
}

#[derive(PartialEq)]
struct Fault {
    field: &'static str,
    reason: String,
}

fn faults(name: &GroupName, group: &GroupMeta) -> Vec<Fault> {
    let is_own_retry_topic = |topic: &str| retry_topic::group_of(topic).as_ref() == Some(name);
    let consumed = group.topic_names();
    let mut faults = Vec::new();
    if let Some(topic) = &group.retry_topic {
        let mut add = |reason| faults.push(Fault { field: "retries", reason });
        // The name tells which group a retry topic and its reader belong to.
        if !is_own_retry_topic(topic.as_str()) {
            add(format!("the retry topic of group {name} must be named retry.{name}, not {topic}"));
        }
        if group.broadcast {
            add(format!(
                "the broadcast group {name} cannot have a retry topic, because a retry reaches only one instance"
            ));
        }
        if consumed.contains(topic) {
            add(format!("group {name} consumes {topic}, so that cannot be its retry topic"));
        }
    }
    if let Some(topic) = &group.dead_letter_topic {
        let mut add = |reason| faults.push(Fault { field: "dead_letters", reason });
        if consumed.contains(topic) {
            add(format!("group {name} consumes {topic}, so it would receive its own dead letters again"));
        }
        if is_own_retry_topic(topic.as_str()) {
            add(format!("{topic} is the name of the retry topic of group {name}; choose another"));
        }
    }
    faults
}
