//! Keeps a migration in a phase for as long as a test needs.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::watch;
use zms_core::{
    metadata::{ChangeId, path},
    migration::Record,
};
use zms_integration_tests::wait::within;
use zms_sdk::{TopicName, migration::Phase};
use zms_sdk_client::registry::port::{
    AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
    SharedRegistry,
};

type Response<'a, T> = BoxFuture<'a, Result<T, RegistryError>>;

/// A coordinator's registry, which delays the transaction that begins a chosen phase.
#[derive(Debug)]
pub(super) struct PhaseGate {
    inner: SharedRegistry,
    record: String,
    closed_for: watch::Sender<Option<Phase>>,
    /// The phase that the last transaction on the record tried to write.
    requested: watch::Sender<Option<Phase>>,
}

impl PhaseGate {
    /// Returns a gate that is closed for the first phase.
    pub(super) fn new(inner: &SharedRegistry, topic: &TopicName) -> Arc<Self> {
        Arc::new(Self {
            inner: Arc::clone(inner),
            record: path::migration(topic),
            closed_for: watch::Sender::new(Some(Phase::Init)),
            requested: watch::Sender::new(None),
        })
    }

    /// Lets the coordinator continue until it tries to begin `phase`.
    pub(super) fn close_for(&self, phase: Phase) {
        self.closed_for.send_replace(Some(phase));
    }

    /// Lets the coordinator finish the current phase, and waits until it tries to begin `phase`.
    pub(super) async fn run_until_before(&self, phase: Phase) {
        self.close_for(phase.clone());
        let mut requested = self.requested.subscribe();
        let is_waiting = requested.wait_for(|requested| requested.as_ref() == Some(&phase));
        within(&format!("the coordinator tries to begin phase {phase}"), is_waiting).await.unwrap();
    }

    pub(super) fn open(&self) {
        self.closed_for.send_replace(None);
    }

    async fn pass(&self, path: &str, data: &[u8]) {
        if path != self.record {
            return;
        }
        let Some(record) = Record::parse(path, data).unwrap() else { return };
        let phase = Some(record.phase);
        self.requested.send_replace(phase.clone());
        self.closed_for.subscribe().wait_for(|closed_for| *closed_for != phase).await.unwrap();
    }
}

impl Registry for PhaseGate {
    fn commit(&self, ops: Vec<Op>) -> Response<'_, ()> {
        Box::pin(async move {
            for op in &ops {
                if let Op::Create { path, data } | Op::Set { path, data, .. } = op {
                    self.pass(path, data).await;
                }
            }
            self.inner.commit(ops).await
        })
    }

    fn set<'a>(&'a self, path: &'a str, data: Bytes, version: i32) -> Response<'a, i32> {
        self.inner.set(path, data, version)
    }

    fn read<'a>(&'a self, path: &'a str) -> Response<'a, Option<Node>> {
        self.inner.read(path)
    }

    fn watch<'a>(&'a self, path: &'a str) -> Response<'a, Option<Node>> {
        self.inner.watch(path)
    }

    fn children<'a>(&'a self, path: &'a str) -> Response<'a, Option<Vec<String>>> {
        self.inner.children(path)
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> Response<'a, ()> {
        self.inner.create(path, data)
    }

    fn delete<'a>(&'a self, path: &'a str, version: i32) -> Response<'a, ()> {
        self.inner.delete(path, version)
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> Response<'a, u64> {
        self.inner.register(path, data)
    }

    fn unregister<'a>(&'a self, path: &'a str) -> Response<'a, ()> {
        self.inner.unregister(path)
    }

    fn listen(&self, listener: Weak<dyn ChangeListener>) {
        self.inner.listen(listener);
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.inner.session()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }

    fn create_like<'a>(&'a self, path: &'a str, model: &'a str) -> Response<'a, ()> {
        self.inner.create_like(path, model)
    }

    fn restrict_like<'a>(&'a self, path: &'a str, model: &'a str) -> Response<'a, ()> {
        self.inner.restrict_like(path, model)
    }

    fn created<'a>(&'a self, path: &'a str) -> Response<'a, Option<ChangeId>> {
        self.inner.created(path)
    }

    fn created_at_ms<'a>(&'a self, path: &'a str) -> Response<'a, Option<u64>> {
        self.inner.created_at_ms(path)
    }

    fn children_changed<'a>(&'a self, path: &'a str) -> Response<'a, Option<ChangeId>> {
        self.inner.children_changed(path)
    }

    fn has_had_children<'a>(&'a self, path: &'a str) -> Response<'a, bool> {
        self.inner.has_had_children(path)
    }

    fn anonymous_rights<'a>(&'a self, path: &'a str) -> Response<'a, Option<AnonymousRights>> {
        self.inner.anonymous_rights(path)
    }

    fn grant_anonymous<'a>(&'a self, path: &'a str, rights: &'a [Right]) -> Response<'a, ()> {
        self.inner.grant_anonymous(path, rights)
    }

    fn let_services_write<'a>(&'a self, path: &'a str, may_write: bool) -> Response<'a, ()> {
        self.inner.let_services_write(path, may_write)
    }

    fn cached(&self) -> Option<SharedRegistry> {
        // Another handle would bypass the gate.
        None
    }
}
