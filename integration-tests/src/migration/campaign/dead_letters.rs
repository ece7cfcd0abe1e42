//! Checks that every message that a handler has rejected is in its group's dead-letter topic.

use std::collections::HashSet;

use zms_core::verify::read_stamp;

use super::audit::TopicAudit;
use super::ensure;
use super::site::Site;
use crate::kafka::read_topic;

/// Returns the number of the topic's dead letters. All services must have exited.
pub(super) fn check(site: &Site, audit: &TopicAudit) -> Result<usize, String> {
    let topic = audit.topic.dead_letter_topic();
    let letters = [0, 1]
        .into_iter()
        .flat_map(|cluster| read_topic(site.cluster(cluster), topic.as_str()).into_values())
        .flatten();
    let stored: HashSet<_> = letters
        .filter_map(|letter| {
            let (producer, number) = read_stamp(letter.payload.as_deref()?)?;
            Some((producer.to_owned(), String::from_utf8(letter.key?).ok()?, number))
        })
        .collect();
    let missing: Vec<_> = audit.rejected.difference(&stored).take(3).collect();
    ensure(missing.is_empty() && !stored.is_empty(), || {
        format!("{topic} lacks dead letters, such as {missing:?}")
    })?;
    Ok(stored.len())
}
