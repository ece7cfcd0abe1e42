//! Groups the topics that a plan keeps together.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::consumer::retry_topic;
use zms_sdk_client::TopicName;

use crate::ops::registry::group_links::LinkedGroup;

/// Topics that groups link, with the retry and dead-letter topics that only those groups use.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Family {
    pub(super) linked: Vec<TopicName>,
    pub(super) failure_topics: Vec<TopicName>,
}

/// A retry or dead-letter topic, with the topics that one of its groups consumes.
pub(super) struct Dependency<'a> {
    topic: &'a TopicName,
    parents: &'a [TopicName],
}

/// Returns the topics that follow their parents in a migration, which are those that an entry names.
pub(super) fn dependencies(groups: &[LinkedGroup]) -> Vec<Dependency<'_>> {
    let mut found = Vec::new();
    for LinkedGroup { name, topics, links } in groups {
        // The reader of a retry topic sends to the topics of the group that it works for.
        if retry_topic::group_of(name.as_str()).is_some()
            && topics.iter().all(|topic| topic.as_str() == name.as_str())
        {
            continue;
        }
        let links = links.retries.iter().chain(&links.dead_letters).filter(|link| link.is_in_entry);
        found.extend(links.map(|link| Dependency { topic: &link.topic, parents: topics }));
    }
    found
}

/// Partitions `topics`. `groups` has the topics of each group.
///
/// A dead-letter topic that several families share stays alone, because it would otherwise tie their topics
/// to one cluster.
pub(super) fn families<'a>(
    topics: impl Iterator<Item = &'a TopicName>,
    groups: impl Iterator<Item = Vec<TopicName>>,
    dependencies: &[Dependency<'_>],
) -> Vec<Family> {
    let sets = linked_sets(topics, groups);
    let set_of: BTreeMap<_, _> = sets
        .iter()
        .enumerate()
        .flat_map(|(index, set)| set.iter().map(move |topic| (topic, index)))
        .collect();
    let mut users = BTreeMap::<usize, BTreeSet<usize>>::new();
    for Dependency { topic, parents } in dependencies {
        let Some(own) = set_of.get(topic).filter(|own| sets[**own].len() == 1) else { continue };
        let parents = parents.iter().filter_map(|parent| set_of.get(parent));
        users.entry(*own).or_default().extend(parents.filter(|parent| *parent != own));
    }
    let mut families: Vec<_> =
        sets.into_iter().map(|linked| Family { linked, ..Family::default() }).collect();
    // The family that each set is in now.
    let mut owners: Vec<_> = (0..families.len()).collect();
    for (own, users) in users {
        let users: BTreeSet<_> = users.into_iter().map(|user| root(&owners, user)).collect();
        if let Some(&owner) = users.first().filter(|owner| users.len() == 1 && **owner != own) {
            let Family { linked, failure_topics } = std::mem::take(&mut families[own]);
            families[owner].failure_topics.extend(linked.into_iter().chain(failure_topics));
            owners[own] = owner;
        }
    }
    families.retain(|family| !family.linked.is_empty());
    families
}

fn root(owners: &[usize], mut set: usize) -> usize {
    while owners[set] != set {
        set = owners[set];
    }
    set
}

/// Partitions the topics into the sets that groups link.
fn linked_sets<'a>(
    topics: impl Iterator<Item = &'a TopicName>,
    groups: impl Iterator<Item = Vec<TopicName>>,
) -> Vec<Vec<TopicName>> {
    let mut neighbours = BTreeMap::<TopicName, Vec<TopicName>>::new();
    for topics in groups {
        for pair in topics.windows(2) {
            neighbours.entry(pair[0].clone()).or_default().push(pair[1].clone());
            neighbours.entry(pair[1].clone()).or_default().push(pair[0].clone());
        }
    }
    let registered: BTreeSet<_> = topics.collect();
    let mut seen = BTreeSet::new();
    let mut sets = Vec::new();
    for topic in &registered {
        let mut set = Vec::new();
        let mut pending = vec![*topic];
        while let Some(name) = pending.pop() {
            if seen.insert(name) {
                set.extend(registered.contains(name).then(|| name.clone()));
                pending.extend(neighbours.get(name).into_iter().flatten());
            }
        }
        sets.extend((!set.is_empty()).then_some(set));
    }
    sets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<TopicName> {
        text.split_whitespace().map(|name| name.parse().unwrap()).collect()
    }

    /// Each group has its topics, and those that take its failures.
    fn families_of(topics: &str, groups: &[(&str, &str)]) -> Vec<Family> {
        let groups: Vec<_> =
            groups.iter().map(|(parents, failures)| (names(parents), names(failures))).collect();
        let dependencies: Vec<_> = groups
            .iter()
            .flat_map(|(parents, failures)| failures.iter().map(move |topic| Dependency { topic, parents }))
            .collect();
        families(names(topics).iter(), groups.iter().map(|(parents, _)| parents.clone()), &dependencies)
    }

    fn family(linked: &str, failure_topics: &str) -> Family {
        Family { linked: names(linked), failure_topics: names(failure_topics) }
    }

    #[test]
    fn a_family_has_the_failure_topics_of_all_its_groups() {
        let groups = [("orders pay", "retry.ledger failed"), ("pay", "failed unregistered"), ("views", "")];
        assert_eq!(
            families_of("failed orders pay retry.ledger views", &groups),
            [family("orders pay", "failed retry.ledger"), family("views", "")]
        );
    }

    #[test]
    fn a_shared_dead_letter_topic_ties_no_topics_together() {
        assert_eq!(
            families_of(
                "failed orders retry.billing views",
                &[("orders", "retry.billing failed"), ("views", "failed")]
            ),
            [family("failed", ""), family("orders", "retry.billing"), family("views", "")]
        );
    }

    #[test]
    fn chains_and_cycles_keep_every_topic_once() {
        let chain = [("orders", "failed"), ("failed", "again")];
        assert_eq!(families_of("again failed orders", &chain), [family("orders", "failed again")]);
        assert_eq!(families_of("one two", &[("one", "two"), ("two", "one")]), [family("two", "one")]);
    }
}
