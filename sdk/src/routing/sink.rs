//! How routes reach the producers: the routing driver pushes, one reconciler per topic.

use std::sync::Arc;

use zms_core::{
    metadata::name::TopicName,
    migration::registration::{RegistrationData, Role},
    routing::route::TopicRoute,
};

use crate::{registry::port::BoxFuture, routing::MigrationWriter};

/// Takes a topic's route as adopted by its reconciler. The reconciler awaits it before it looks at the next change of
/// this topic.
pub(crate) trait TopicSink: Send + Sync {
    /// What the client's registration says when it is made: nothing of any move yet.
    fn registration(&self) -> RegistrationData {
        RegistrationData::new(Role::Producer)
    }

    /// Makes `route` the one that sends of its topic follow, from the call on. The future ends when they do: a held
    /// route holds new sends by then; an open one on another client has sent what was held, after the messages in
    /// flight on the old client had their results, or the limit for waiting on them had passed.
    ///
    /// Dropping the future does not undo or stop the change; it goes on in the background.
    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()>;

    /// The same for one who also answers in the registry what a move of the topic asks for. Of a route in a move that
    /// holds sends, the future ends when they are held.
    fn adopt_with(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        _voice: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        self.adopt(route)
    }

    /// Nobody will send to the topic any more: takes no new sends, and ends those that wait.
    fn give_up(&self, _topic: &TopicName) {}

    /// Ends when nothing of the topic is in flight, so that its registration may go.
    fn at_rest(self: Arc<Self>, _topic: &TopicName) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
