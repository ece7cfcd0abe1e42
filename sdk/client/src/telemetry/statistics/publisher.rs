//! Sends statistics reports to their topics or to the log.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;
use zms_core::{
    metadata::{StatisticsLogger, name::TopicName, path},
    stats::statistics,
    text::escaped,
};

use super::writer::{Clients, Reports};
use crate::{
    engine::Engine,
    message::Message,
    producer::{Producer, ProducerOptions, Producers, SendError, TopicMetrics},
    registry::port::SharedRegistry,
    routing::{Router, TopicLease},
};

/// Sends reports, best effort.
pub(crate) struct ReportPublisher {
    registry: SharedRegistry,
    router: Arc<Router>,
    engine: Arc<dyn Engine>,
    client_id: String,
    /// A random id that distinguishes this handle from all others.
    reporter: Bytes,
    /// Started when the first statistics topic is found.
    producers: Option<Arc<Producers>>,
    producer_topic: ReportTopic,
    consumer_topic: ReportTopic,
}

/// One of the two statistics topics.
struct ReportTopic {
    topic: &'static str,
    /// The time of the next registry lookup.
    next_lookup: Instant,
    open: Option<(TopicLease, Producer)>,
    /// A send failure has been logged.
    has_warned: bool,
}

/// The interval between lookups of a missing topic.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
const MAX_IN_FLIGHT: usize = 64;
/// The flush timeout at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

impl ReportPublisher {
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
            producer_topic: ReportTopic::new(statistics::PRODUCERS),
            consumer_topic: ReportTopic::new(statistics::CONSUMERS),
        }
    }

    /// Keeps the topics and groups whose reports have a destination.
    pub(super) async fn choose(&mut self, mut clients: Clients) -> Clients {
        let to_log = |metrics: &TopicMetrics| metrics.logger == StatisticsLogger::Disk;
        if clients.topics.iter().all(to_log) || !self.find(|publisher| &mut publisher.producer_topic).await {
            clients.topics.retain(to_log);
        }
        if clients.groups.is_empty() || !self.find(|publisher| &mut publisher.consumer_topic).await {
            clients.groups.clear();
        }
        clients
    }

    /// Sends the reports and waits for their results. The first failure for a topic ends its sends.
    pub(super) async fn send(&mut self, Reports { producers, consumers, disk }: Reports) {
        for report in disk {
            tracing::info!(target: "zms_sdk::statistics", "{report}");
        }
        self.producer_topic.deliver(producers, &self.reporter).await;
        self.consumer_topic.deliver(consumers, &self.reporter).await;
    }

    pub(super) async fn close(self) {
        if let Some(producers) = self.producers {
            producers.close(CLOSE_TIMEOUT).await;
        }
    }

    /// Returns whether the topic is open, and looks it up if that is due.
    async fn find(&mut self, select: fn(&mut Self) -> &mut ReportTopic) -> bool {
        if select(self).open.is_none() && select(self).next_lookup <= Instant::now() {
            select(self).next_lookup = Instant::now() + LOOKUP_INTERVAL;
            let topic = select(self).topic;
            select(self).open = self.open(topic).await;
        }
        select(self).open.is_some()
    }

    /// Returns `None` if the topic does not resolve.
    async fn open(&mut self, topic: &str) -> Option<(TopicLease, Producer)> {
        let name = TopicName::new(topic).ok()?;
        // Checked first, because resolving would wait for a topic that most deployments do not have.
        self.registry.read(&path::topic(&name)).await.ok().flatten()?;
        if self.producers.is_none() {
            let config = ProducerOptions::for_statistics(&self.client_id).build().ok()?;
            self.producers = Some(Producers::start(Arc::clone(&self.engine), config));
        }
        let producers = Arc::clone(self.producers.as_ref()?);
        let opened = self.router.topic(&name, Arc::clone(&producers) as _).await;
        let lease =
            opened.inspect_err(|error| tracing::debug!(error = %escaped(&error), "no statistics")).ok()?;
        Some((lease, producers.lookup(topic)?))
    }
}

impl ReportTopic {
    fn new(topic: &'static str) -> Self {
        Self { topic, next_lookup: Instant::now(), open: None, has_warned: false }
    }

    async fn deliver(&mut self, reports: Vec<String>, reporter: &Bytes) {
        let Self { topic, open: Some((_, producer)), has_warned, .. } = self else { return };
        if let Err(error) = send_all(producer, reports, reporter).await
            && !std::mem::replace(has_warned, true)
        {
            tracing::warn!(topic, error = %escaped(&error),
                "statistics cannot be sent; the service is unaffected, and further failures are not logged");
        }
    }
}

/// Puts the reporter's id in a header, so that the payload stays in the console's format.
fn message(report: String, reporter: &Bytes) -> Message {
    Message::new(report).header(statistics::CLIENT_HEADER, reporter.clone())
}

/// Sends in chunks and stops at the first failure. The next report supersedes these.
async fn send_all(producer: &Producer, reports: Vec<String>, reporter: &Bytes) -> Result<(), SendError> {
    let mut sending = reports.into_iter().map(|report| producer.try_send(message(report, reporter)));
    while sending.len() > 0 {
        let chunk = sending.by_ref().take(MAX_IN_FLIGHT).collect::<Result<Vec<_>, _>>()?;
        for result in join_all(chunk).await {
            result?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producer_options_are_valid() {
        let built = ProducerOptions::for_statistics("tests").build().unwrap();
        built.check_with(&crate::engine::Engines::default()).unwrap();
    }

    #[test]
    fn the_reporter_id_is_a_header() {
        let sent = message("{}".to_owned(), &Bytes::from_static(b"7"));
        let [header] = sent.headers() else { panic!("{sent:?}") };
        assert_eq!((header.name.as_str(), header.value.as_deref()), ("zms-client", Some(&b"7"[..])));
    }
}
