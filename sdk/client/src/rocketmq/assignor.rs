//! Divides a topic's queues among the members of a group. Every member computes its own share, as the Java client does.

use std::collections::BTreeSet;

use zms_core::metadata::name::TopicName;

use crate::engine::client_id;

/// Separates a client id from the random part that makes a member's id unique.
const UNIQUE: &str = "@zms-";
/// Follows the random part. Without it, a member of release 0.1.5 would leave out the queues of a broker that
/// has only slaves, and the members would disagree about their shares.
const READS_SLAVES: char = 's';

/// Returns a new member id. It names the topic, because the brokers list a group's members without their topics.
pub(super) fn member_id(client_id: &str, topic: &TopicName) -> String {
    // Rust and Java sort other characters differently.
    let own: String =
        client_id::split(client_id).0.chars().map(|it| if it > '\u{d7ff}' { '_' } else { it }).collect();
    client_id::for_topic(&format!("{own}{UNIQUE}{:016x}{READS_SLAVES}", fastrand::u64(..)), topic)
}

/// Returns a member's client id, and its topic if the member uses this SDK.
pub(super) fn split(member: &str) -> (&str, Option<&str>) {
    let (own, topic) = client_id::split(member);
    own.rsplit_once(UNIQUE).filter(|_| topic.is_some()).map_or((member, None), |(own, _)| (own, topic))
}

/// Returns whether SDK members consume another topic while the group has members of another client. Those count every
/// member for their own topic, so the two kinds cannot agree.
pub(super) fn is_inconsistent(members: &BTreeSet<String>, topic: &str) -> bool {
    has_other_topics(members, topic) && members.iter().any(|member| split(member).1.is_none())
}

fn has_other_topics(members: &BTreeSet<String>, topic: &str) -> bool {
    members.iter().any(|member| split(member).1.is_some_and(|other| other != topic))
}

/// Returns the members that share `topic`. In an inconsistent group the SDK's members take all queues, so that none is left
/// unread.
pub(super) fn members_of<'a>(members: &'a BTreeSet<String>, topic: &str) -> Vec<&'a str> {
    let counts_all = !has_other_topics(members, topic);
    members.iter().map(String::as_str).filter(|member| counts_all || split(member).1 == Some(topic)).collect()
}

/// Returns the contiguous block of sorted `queues` for one of the sorted `members`. The first blocks are one larger.
pub(super) fn share<'a, T>(queues: &'a [T], members: &[&str], member: &str) -> &'a [T] {
    let Some(index) = members.iter().position(|other| *other == member) else { return &[] };
    let (size, larger) = (queues.len() / members.len(), queues.len() % members.len());
    let start = index * size + index.min(larger);
    &queues[start..start + size + usize::from(index < larger)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_members_get_the_larger_blocks() {
        let members = ["a", "b", "c"];
        let shares = |queues: &[i32]| members.map(|member| share(queues, &members, member).to_vec());
        assert_eq!(shares(&[0, 1, 2, 3, 4]), [vec![0, 1], vec![2, 3], vec![4]]);
        assert_eq!(shares(&[0, 1]), [vec![0], vec![1], vec![]]);
        assert!(share(&[0], &members, "d").is_empty());
    }

    #[test]
    fn members_of_other_topics_get_no_share() {
        let [orders, refunds] =
            ["orders", "refunds"].map(|it| member_id("pod+topic=x", &TopicName::new(it).unwrap()));
        assert_eq!(split(&orders), ("pod", Some("orders")));
        let mut members = BTreeSet::from([orders.clone(), "10.0.0.1@7".to_owned()]);
        assert_eq!((members_of(&members, "orders").len(), is_inconsistent(&members, "orders")), (2, false));
        members.insert(refunds);
        assert_eq!(
            (members_of(&members, "orders"), is_inconsistent(&members, "orders")),
            (vec![&*orders], true)
        );
    }
}
