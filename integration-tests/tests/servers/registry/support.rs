//! Helpers for the registry tests.

#![allow(dead_code, reason = "each test program uses a part of it")]

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex},
};

use spawns_core::{Spawn, Task};
use tokio::{sync::watch, time::timeout};
use zms_integration_tests::wait::TIMEOUT;
use zms_sdk_client::registry::port::{ChangeListener, Registry, Session, SharedRegistry};
use zookeeper_client::{Acls, Client, CreateMode};

/// Records the paths that changed, in order.
pub(crate) struct Recorder {
    events: Mutex<Vec<String>>,
    count: watch::Sender<usize>,
}

impl Recorder {
    pub(crate) fn listening_to(registry: &dyn Registry) -> Arc<Self> {
        let recorder = Arc::new(Self { events: Mutex::default(), count: watch::Sender::new(0) });
        let weak = Arc::downgrade(&recorder);
        registry.listen(weak);
        recorder
    }

    /// Waits for at least `at_least` events, and takes all of them.
    pub(crate) async fn take(&self, at_least: usize) -> Vec<String> {
        let mut count = self.count.subscribe();
        let arrived = timeout(TIMEOUT, count.wait_for(|count| *count >= at_least)).await.is_ok();
        let mut events = self.events.lock().unwrap();
        assert!(arrived, "timed out waiting for {at_least} events, got {events:?}");
        self.count.send_replace(0);
        std::mem::take(&mut *events)
    }
}

impl ChangeListener for Recorder {
    fn changed(&self, path: &str) {
        let mut events = self.events.lock().unwrap();
        events.push(path.to_owned());
        self.count.send_replace(events.len());
    }
}

/// Waits for a state of the session.
pub(crate) async fn session(registry: &SharedRegistry, wanted: impl FnMut(&Session) -> bool) -> Session {
    let mut session = registry.session();
    let Ok(found) = timeout(TIMEOUT, session.wait_for(wanted)).await else {
        panic!("timed out; the session is {:?}", registry.session().borrow());
    };
    *found.expect("the handle lives")
}

/// Connects the library's own client, with the digest credentials `user:password`.
pub(crate) async fn plain_client(server: &str, login: Option<&str>) -> Client {
    let connector = Client::connector().with_server_version(3, 4, 0);
    let connector = login.into_iter().fold(connector, |it, login| it.with_auth("digest", login.as_bytes()));
    let mut client = pin!(connector.connect(server));
    let client = poll_fn(|context| {
        let _scope = spawns_core::enter(&OnTokio);
        client.as_mut().poll(context)
    });
    client.await.unwrap()
}

/// Creates a node that only this user may access.
pub(crate) async fn create_protected(server: &str, path: &str, user: &str, password: &str) {
    let client = plain_client(server, Some(&format!("{user}:{password}"))).await;
    client.create(path, b"", &CreateMode::Persistent.with_acls(Acls::creator_all())).await.unwrap();
}

struct OnTokio;

impl Spawn for OnTokio {
    fn spawn(&self, task: Task) {
        tokio::spawn(Box::into_pin(task.future));
    }
}
