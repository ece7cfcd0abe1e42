//! Reports the settings of a retry topic that would lose or delay retries, before a message needs the topic.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{
    consumer::retry_topic::{SettingFault, setting_faults},
    metadata::{ClusterSpec, name::GroupName, unregistered},
};

use super::start_offset_lookup::LookupClientFactory;
use crate::{
    consumer::{
        partition::{assigned::AssignedPartitions, timer::Timer},
        worker::retry_store::RetryStore,
    },
    engine::admin_spec::admin_spec,
    util::background::BackgroundQuery,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How often suitable settings are read again.
const INTERVAL: Duration = Duration::from_secs(300);
/// How often unsuitable settings are read again, so that the health soon shows their correction.
const FAULTY_INTERVAL: Duration = Duration::from_secs(15);

/// The partition count, and the settings or the reason why they are unknown.
type Description = (usize, Result<BTreeMap<String, String>, String>);

pub(super) struct RetryTopicCheck {
    timer: Timer,
    query: Option<BackgroundQuery<Result<Description, String>>>,
    has_reported_unknown: bool,
}

impl RetryTopicCheck {
    pub(super) fn new(now: Instant) -> Self {
        Self { timer: Timer::new(now), query: None, has_reported_unknown: false }
    }

    /// Does nothing unless the client reads the retry topic.
    pub(super) fn poll(
        &mut self,
        assigned: &AssignedPartitions,
        clients: &LookupClientFactory,
        store: &Arc<RetryStore>,
    ) {
        let Some(group) = &assigned.origin.retries_of else { return };
        let Some(query) = &self.query else {
            if self.timer.is_due(Instant::now()) {
                self.timer.fail(Instant::now());
                let clients = clients.clone();
                let store = Arc::clone(store);
                let waker = assigned.shared.wakeup.waker();
                self.query =
                    BackgroundQuery::once("zms-retry-topic", waker, move || describe(&clients, &store))
                        .inspect_err(|error| warn!(%error, "cannot start a thread to check the retry topic"))
                        .ok();
            }
            return;
        };
        match query.try_recv() {
            Ok(Ok(description)) => self.report(group, &clients.spec.cluster, store, description),
            // The reader itself reports a cluster or a topic that it cannot reach.
            Ok(Err(error)) => debug!(%group, error, "cannot describe the retry topic"),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => self.query = None,
        }
    }

    fn report(
        &mut self,
        group: &GroupName,
        cluster: &ClusterSpec,
        store: &RetryStore,
        (partitions, settings): Description,
    ) {
        let topic = &store.topic;
        if let Err(error) = &settings
            && !std::mem::replace(&mut self.has_reported_unknown, true)
        {
            warn!(%group, error, "cannot check whether the settings of {topic} keep every retry; grant this \
                                  service DescribeConfigs on that topic, or run `zmsctl doctor`");
        }
        let describe = |fault: SettingFault| {
            let remedy = if unregistered::is_cluster(&cluster.name) {
                fault.remedy_without_registry(&cluster.bootstrap, topic)
            } else {
                fault.remedy(topic)
            };
            format!("the retry topic {topic} {fault}; run `{remedy}`")
        };
        let faults: Vec<_> =
            setting_faults(partitions, &settings.unwrap_or_default()).into_iter().map(describe).collect();
        if store.set_setting_faults(&faults) {
            for fault in &faults {
                warn!(%group, "{fault}");
            }
        }
        self.timer.reset(Instant::now() + if faults.is_empty() { INTERVAL } else { FAULTY_INTERVAL });
    }
}

/// Blocks. The store gets the partition count at once, because its sends depend on it.
fn describe(clients: &LookupClientFactory, store: &RetryStore) -> Result<Description, String> {
    let LookupClientFactory { engine, spec, .. } = clients;
    let admin =
        engine.open_admin(&admin_spec(&spec.cluster, &spec.properties)).map_err(|it| it.to_string())?;
    let info = admin.topic(&store.topic, TIMEOUT).map_err(|error| error.to_string())?;
    let partitions = info.and_then(|info| usize::try_from(info.partitions).ok()).filter(|count| *count > 0);
    let partitions = partitions.ok_or("the topic does not exist")?;
    store.set_partitions(partitions);
    let settings = match admin.topic_settings(&store.topic, TIMEOUT) {
        Ok(settings) if settings.is_empty() => Err("the brokers have returned no settings".to_owned()),
        settings => settings.map_err(|error| error.to_string()),
    };
    Ok((partitions, settings))
}
