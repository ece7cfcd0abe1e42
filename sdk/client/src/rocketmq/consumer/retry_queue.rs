//! Numbers the queues of a group's retry topic as partitions, so that every client derives the same numbers.

use crate::rocketmq::{layout::Queue, route::Route};

pub(super) const FIRST_RETRY_PARTITION: i32 = 1_000_000;
/// The range of numbers for one broker. Its position is that of the broker's first partition of the topic.
const PER_BROKER: i32 = 10_000;

/// Returns `None` for a broker without the topic. Consumers return a message to the broker that it came from.
pub(in crate::rocketmq) fn partition(route: &Route, queue: &Queue) -> Option<i32> {
    let (first, _) = route.partitions().find(|(_, it)| it.broker == queue.broker)?;
    (queue.id < PER_BROKER).then(|| FIRST_RETRY_PARTITION + first * PER_BROKER + queue.id)
}

/// The inverse of [`partition`].
pub(super) fn queue(route: &Route, partition: i32) -> Option<Queue> {
    let number = Some(partition).filter(|it| *it >= FIRST_RETRY_PARTITION)? - FIRST_RETRY_PARTITION;
    Some(Queue { broker: route.queue(number / PER_BROKER)?.broker.clone(), id: number % PER_BROKER })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_leads_back_to_its_queue() {
        let on = |broker: &str, id| Queue { broker: broker.to_owned(), id };
        let mut route = Route::default();
        route.queues = vec![on("b", 0), on("b", 1), on("a", 0)];
        for (retries, number) in [(on("b", 0), 1_000_000), (on("a", 3), 1_020_003)] {
            assert_eq!((partition(&route, &retries), queue(&route, number)), (Some(number), Some(retries)));
        }
        assert_eq!((partition(&route, &on("c", 0)), queue(&route, 2)), (None, None));
    }
}
