//! Combines the reports of a subscription's topics into one.

use crate::consumer::status::{
    health::Health,
    inspection::{Inspection, State},
};

/// Returns the worse of two reports, with the causes of both.
pub(crate) fn health(one: Health, other: Health) -> Health {
    let is_starting = [&one, &other].iter().any(|health| matches!(health, Health::Starting { .. }));
    match (one, other) {
        (Health::Stopped { fault: Some(fault) }, _) | (_, Health::Stopped { fault: Some(fault) }) => {
            Health::Stopped { fault: Some(fault) }
        }
        (Health::Stopped { .. }, _) | (_, Health::Stopped { .. }) => Health::Stopped { fault: None },
        (Health::Failed { failure }, _) | (_, Health::Failed { failure }) => Health::Failed { failure },
        (Health::Healthy, health) | (health, Health::Healthy) => health,
        (
            Health::Starting { mut causes } | Health::Degraded { mut causes },
            Health::Starting { causes: mut more } | Health::Degraded { causes: mut more },
        ) => {
            more.retain(|cause| !causes.contains(cause));
            causes.append(&mut more);
            if is_starting { Health::Starting { causes } } else { Health::Degraded { causes } }
        }
    }
}

/// Describes the whole subscription, given its first topic and the others.
pub(crate) fn inspections(
    first: Inspection,
    others: impl ExactSizeIterator<Item = Inspection>,
) -> Inspection {
    if others.len() == 0 {
        return first;
    }
    let mut all = Inspection { topics: vec![first.clone()], ..first };
    for topic in others {
        all.state = state(all.state, topic.state);
        all.failure = all.failure.or_else(|| topic.failure.clone());
        all.buffered_messages += topic.buffered_messages;
        all.buffered_bytes += topic.buffered_bytes;
        all.prefetched_bytes += topic.prefetched_bytes;
        all.counts.add(&topic.counts);
        all.partitions.extend_from_slice(&topic.partitions);
        all.moving = all.moving.or_else(|| topic.moving.clone());
        all.topics.push(topic);
    }
    all
}

/// The subscription runs, or is closed, only if all of its topics are.
fn state(one: State, other: State) -> State {
    let rank = |state: &State| match state {
        State::Stopping => 0,
        State::Opening => 1,
        State::Joining => 2,
        State::Switching => 3,
        State::Running => 4,
        State::Closed => 5,
    };
    std::cmp::min_by_key(one, other, rank)
}
