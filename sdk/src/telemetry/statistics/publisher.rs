//! The way of the reports: to their topics, or to the log.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;
use zms_core::{
    metadata::{StatisticsLogger, name::TopicName, path},
    stats::statistics,
};

use super::writer::{Clients, Reports};
use crate::{
    engine::Engine,
    message::Message,
    producer::{Producer, ProducerOptions, Producers, Profile, SendError, TopicMetrics},
    registry::port::SharedRegistry,
    routing::{Router, TopicLease},
};

/// Sends reports, as far as that goes.
pub(crate) struct Post {
    registry: SharedRegistry,
    router: Arc<Router>,
    engine: Arc<dyn Engine>,
    client_id: String,
    /// Like that of no other handle, wherever it is.
    reporter: Bytes,
    /// There from the first topic found.
    producers: Option<Arc<Producers>>,
    of_producers: Outlet,
    of_consumers: Outlet,
}

/// One of the two topics.
struct Outlet {
    topic: &'static str,
    /// When to look whether the registry has it by now.
    look_at: Instant,
    open: Option<(TopicLease, Producer)>,
    /// It was said once that it does not work.
    complained: bool,
}

/// How often a topic that is missing is looked for.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// Reports under way at a time.
const AT_ONCE: usize = 64;
/// What is under way at the end is given up soon.
const FAREWELL: Duration = Duration::from_millis(500);

impl Post {
    pub(crate) fn new(
        registry: &SharedRegistry,
        router: &Arc<Router>,
        engine: &Arc<dyn Engine>,
        client_id: &str,
    ) -> Self {
        Self {
            registry: Arc::clone(registry),
            router: Arc::clone(router),
            engine: Arc::clone(engine),
            client_id: client_id.to_owned(),
            reporter: format!("{:016x}", fastrand::u64(..)).into(),
            producers: None,
            of_producers: Outlet::new(statistics::PRODUCERS),
            of_consumers: Outlet::new(statistics::CONSUMERS),
        }
    }

    /// Those whose reports have somewhere to go.
    pub(super) async fn choose(&mut self, mut clients: Clients) -> Clients {
        let to_log = |of: &TopicMetrics| of.logger == StatisticsLogger::Disk;
        if clients.topics.iter().all(to_log) || !self.find(|post| &mut post.of_producers).await {
            clients.topics.retain(to_log);
        }
        if clients.groups.is_empty() || !self.find(|post| &mut post.of_consumers).await {
            clients.groups.clear();
        }
        clients
    }

    /// Sends what can be sent. Ends when all have their results, within the delivery timeout of the first that fails.
    pub(super) async fn send(&mut self, Reports { producers, consumers, disk }: Reports) {
        for report in disk {
            tracing::info!(target: "zms_sdk::statistics", "{report}");
        }
        self.of_producers.deliver(producers, &self.reporter).await;
        self.of_consumers.deliver(consumers, &self.reporter).await;
    }

    pub(super) async fn close(self) {
        if let Some(producers) = self.producers {
            producers.close(FAREWELL).await;
        }
    }

    /// Whether a topic is there to send to. It is looked for now and then.
    async fn find(&mut self, outlet: fn(&mut Self) -> &mut Outlet) -> bool {
        if outlet(self).open.is_none() && outlet(self).look_at <= Instant::now() {
            outlet(self).look_at = Instant::now() + LOOK_EVERY;
            let topic = outlet(self).topic;
            outlet(self).open = self.open(topic).await;
        }
        outlet(self).open.is_some()
    }

    /// `None` while the registry does not lead to it.
    async fn open(&mut self, topic: &str) -> Option<(TopicLease, Producer)> {
        let name = TopicName::new(topic).ok()?;
        // Asked first: resolving would wait for a topic that most estates will never have.
        self.registry.read(&path::topic(&name)).await.ok().flatten()?;
        if self.producers.is_none() {
            let config = options(&self.client_id).build().ok()?;
            self.producers = Some(Producers::start(Arc::clone(&self.engine), config));
        }
        let producers = Arc::clone(self.producers.as_ref()?);
        let opened = self.router.topic(&name, Arc::clone(&producers) as _).await;
        let lease = opened.inspect_err(|error| tracing::debug!(%error, "no statistics")).ok()?;
        Some((lease, producers.lookup(topic)?))
    }
}

impl Outlet {
    fn new(topic: &'static str) -> Self {
        Self { topic, look_at: Instant::now(), open: None, complained: false }
    }

    async fn deliver(&mut self, reports: Vec<String>, reporter: &Bytes) {
        let Self { topic, open: Some((_, producer)), complained, .. } = self else { return };
        if let Err(error) =
            send_all(producer, reports.into_iter().map(|report| message(report, reporter))).await
            && !std::mem::replace(complained, true)
        {
            tracing::warn!(topic, %error, "statistics cannot be sent; the service is well without, and this is said once");
        }
    }
}

/// A loss is a gap in a chart, so that an acknowledgement by the leader is enough, and some seconds.
fn options(client_id: &str) -> ProducerOptions {
    ProducerOptions::new()
        .client_id(client_id)
        .profile(Profile::Custom)
        .property("acks", "1")
        .property("linger.ms", "100")
        .property("request.timeout.ms", "4000")
        .property("message.timeout.ms", "5000")
        .property("message.max.bytes", "100000")
        .property("batch.size", "100000")
        .buffer(1 << 20)
}

/// What tells reporters apart stands beside the report, which stays as ZMS's console knows it.
fn message(report: String, reporter: &Bytes) -> Message {
    Message::new(report).header(statistics::CLIENT_HEADER, reporter.clone())
}

/// Some at a time, and none after one that fails: the next report tells more than this one would late.
async fn send_all(producer: &Producer, reports: impl Iterator<Item = Message>) -> Result<(), SendError> {
    let mut reports = reports.peekable();
    while reports.peek().is_some() {
        let sending: Result<Vec<_>, _> =
            reports.by_ref().take(AT_ONCE).map(|report| producer.try_send(report)).collect();
        for result in join_all(sending?).await {
            result?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_own_settings_fit_one_another_and_the_client_library() {
        let built = options("tests").build().unwrap();
        built.check_with(&crate::engine::Engines::default()).unwrap();
    }

    #[test]
    fn who_reports_stands_beside_the_report() {
        let sent = message("{}".to_owned(), &Bytes::from_static(b"7"));
        let [header] = sent.headers() else { panic!("{sent:?}") };
        assert_eq!((header.name.as_str(), header.value.as_deref()), ("zms-client", Some(&b"7"[..])));
    }
}
