//! Delivers route changes to the poll loop without dropping a manual switch.
//!
//! A `watch` channel keeps only its latest value, and the poll loop can block for seconds. It would miss a switch
//! that is reverted in that time, although producers followed it. A task therefore queues each route as it arrives.

use std::{collections::VecDeque, sync::Arc, task::Waker};

use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinHandle};
use zms_core::routing::{
    cutover::{is_migrating, same_cluster},
    route::GroupRoute,
};

use crate::util::runtime::background;

pub(crate) struct RouteFeed {
    queue: Arc<Mutex<RouteQueue>>,
    task: JoinHandle<()>,
}

struct RouteQueue {
    receiver: watch::Receiver<Arc<GroupRoute>>,
    /// At most one route per cluster.
    routes: VecDeque<Arc<GroupRoute>>,
}

impl RouteFeed {
    /// `waker` is called after each change.
    pub(crate) fn new(mut receiver: watch::Receiver<Arc<GroupRoute>>, waker: Waker) -> Self {
        let queue = Arc::new(Mutex::new(RouteQueue { receiver: receiver.clone(), routes: VecDeque::new() }));
        let shared = Arc::clone(&queue);
        let collect = async move {
            while receiver.changed().await.is_ok() {
                shared.lock().collect();
                waker.wake_by_ref();
            }
        };
        Self { queue, task: background().spawn(collect) }
    }

    /// Takes the oldest pending route.
    pub(crate) fn next(&self) -> Option<Arc<GroupRoute>> {
        let mut queue = self.queue.lock();
        queue.collect();
        queue.routes.pop_front()
    }
}

impl Drop for RouteFeed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RouteQueue {
    fn collect(&mut self) {
        // Once the sender is gone, the last route stays in force.
        if !self.receiver.has_changed().unwrap_or(false) {
            return;
        }
        let route = Arc::clone(&self.receiver.borrow_and_update());
        // A migration depends only on its latest state, so its earlier routes are not replayed.
        self.routes.retain(|earlier| {
            earlier.topic == route.topic
                && !same_cluster(&earlier.cluster, &route.cluster)
                && !is_migrating(earlier)
        });
        self.routes.push_back(route);
    }
}
