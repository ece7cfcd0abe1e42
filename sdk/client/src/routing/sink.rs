//! The interface through which the router pushes routes to producers.

use std::sync::Arc;

use zms_core::{
    metadata::name::TopicName,
    migration::registration::{RegistrationData, Role},
    routing::route::TopicRoute,
};

use super::migration_writer::MigrationWriter;
use crate::registry::port::BoxFuture;

/// Receives the routes of a topic. The reconciler awaits each call before it processes the topic's next change.
pub(crate) trait TopicSink: Send + Sync {
    /// Returns the initial data of the producer's registration, which acknowledges no migration.
    fn registration(&self) -> RegistrationData {
        RegistrationData::new(Role::Producer)
    }

    /// Routes all sends of the topic by `route`, starting with this call.
    ///
    /// For a held route, the future completes once new sends are held. For an open route on another client, it
    /// completes once in-flight records on the old client have finished or timed out, and the held records have been
    /// sent.
    ///
    /// Dropping the future does not cancel the change.
    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()>;

    /// Like [`adopt`](Self::adopt), with a writer for migration acknowledgements. If the migration pauses producers,
    /// the future completes once sends are held.
    fn adopt_with_writer(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        _writer: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        self.adopt(route)
    }

    /// Rejects new sends to the topic and fails the waiting ones. Called when the lease is dropped.
    fn abandon(&self, _topic: &TopicName) {}

    /// Waits until the topic has no records in flight, so that its registration can be removed.
    fn wait_idle(self: Arc<Self>, _topic: &TopicName) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
