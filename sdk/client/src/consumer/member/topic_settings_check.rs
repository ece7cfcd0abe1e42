//! Reads the settings of the client's topic now and then. It reports those of a retry topic that would lose or
//! delay retries, and the write fence of a migration that a client without a registry cannot follow.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{
    consumer::retry_topic::{SettingFault, setting_faults},
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
        unregistered,
    },
    migration::ConfigFence,
    text::escaped,
    zmsctl,
};

use super::start_offset_lookup::LookupClientFactory;
use crate::{
    consumer::{
        partition::{
            assigned::AssignedPartitions,
            timer::{Timer, jittered},
        },
        worker::retry_store::RetryStore,
    },
    engine::admin_spec::admin_spec,
    util::background::BackgroundQuery,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How often suitable settings are read again. Each read opens a connection, so this bounds the idle cost.
const INTERVAL: Duration = Duration::from_secs(300);
/// How often unsuitable settings are read again, so that the health soon shows their correction.
const FAULTY_INTERVAL: Duration = Duration::from_secs(15);

/// A topic's settings, or the reason why they are unknown.
type Settings = Result<BTreeMap<String, String>, String>;
/// The partition count, and the settings.
type Description = (usize, Settings);

pub(super) struct TopicSettingsCheck {
    timer: Timer,
    query: Option<BackgroundQuery<Result<Description, String>>>,
    has_reported_unknown: bool,
}

impl TopicSettingsCheck {
    pub(super) fn new(now: Instant) -> Self {
        Self { timer: Timer::new(now), query: None, has_reported_unknown: false }
    }

    /// Does nothing unless the client reads a retry topic or has no registry.
    pub(super) fn poll(
        &mut self,
        assigned: &AssignedPartitions,
        clients: &LookupClientFactory,
        store: Option<&Arc<RetryStore>>,
    ) {
        let origin = &assigned.origin;
        let retries = origin.retries_of.as_ref().zip(store);
        // A registry announces a migration itself. A retry topic migrates with the topic of its group.
        let watches_fence = origin.retries_of.is_none() && unregistered::is_cluster(&origin.cluster);
        if retries.is_none() && !watches_fence {
            return;
        }
        let Some(query) = &self.query else {
            if self.timer.is_due(Instant::now()) {
                self.timer.fail(Instant::now());
                let (clients, topic) = (clients.clone(), origin.topic.clone());
                let store = retries.map(|(_, store)| Arc::clone(store));
                let waker = assigned.shared.wakeup.waker();
                let read = move || describe(&clients, &topic, store.as_deref());
                self.query = BackgroundQuery::once("zms-settings", waker, read)
                    .inspect_err(|error| {
                        warn!(error = %escaped(&error),
                        "cannot start a thread to check the topic's settings");
                    })
                    .ok();
            }
            return;
        };
        match (query.try_recv(), retries) {
            (Ok(Ok(description)), Some((group, store))) => {
                self.report_retry_topic(group, &clients.spec.cluster, store, description);
            }
            (Ok(Ok((_, settings))), None) => self.report_fence(assigned, settings),
            // The reader itself reports a cluster or a topic that it cannot reach.
            (Ok(Err(error)), _) => debug!(topic = %origin.topic, error, "cannot describe the topic"),
            (Err(TryRecvError::Empty), _) => {}
            (Err(TryRecvError::Disconnected), _) => self.query = None,
        }
    }

    fn report_fence(&mut self, assigned: &AssignedPartitions, settings: Settings) {
        let (group, topic) = (&assigned.origin.group, &assigned.origin.topic);
        let settings = match settings {
            Ok(settings) => settings,
            // Reading needs no DescribeConfigs, so a service may well lack it. The last finding stays.
            Err(error) => {
                debug!(%topic, error, "cannot check whether a migration has fenced the topic");
                return self.timer.reset(Instant::now() + INTERVAL);
            }
        };
        let value = |name: &str| settings.get(name).map(String::as_str);
        let is_fenced = ConfigFence::matches(value(ConfigFence::LIMIT), value(ConfigFence::COMPRESSION));
        let problem = is_fenced.then(|| {
            format!(
                "a migration has fenced the topic {topic} on this cluster, so no new message arrives here; \
                 see `{}`, and restart with ZMS_ZK in place of ZMS_KAFKA, or with the address of the target \
                 cluster",
                zmsctl!("migrate status {}", topic)
            )
        });
        let previous = std::mem::replace(&mut *assigned.fence_problem.lock(), problem.clone());
        if let (None, Some(problem)) = (previous, problem) {
            warn!(%group, "{}", escaped(&problem));
        }
        self.timer.reset(Instant::now() + if is_fenced { FAULTY_INTERVAL } else { jittered(INTERVAL) });
    }

    fn report_retry_topic(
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
                warn!(%group, "{}", escaped(&fault));
            }
        }
        self.timer.reset(Instant::now() + if faults.is_empty() { INTERVAL } else { FAULTY_INTERVAL });
    }
}

/// Blocks. A retry store gets the partition count at once, because its sends depend on it.
fn describe(
    clients: &LookupClientFactory,
    topic: &TopicName,
    store: Option<&RetryStore>,
) -> Result<Description, String> {
    let LookupClientFactory { engine, spec, .. } = clients;
    let admin =
        engine.open_admin(&admin_spec(&spec.cluster, &spec.properties)).map_err(|it| it.to_string())?;
    let info = admin.topic(topic, TIMEOUT).map_err(|error| error.to_string())?;
    let partitions = info.and_then(|info| usize::try_from(info.partitions).ok()).filter(|count| *count > 0);
    let partitions = partitions.ok_or("the topic does not exist")?;
    if let Some(store) = store {
        store.set_partitions(partitions);
    }
    let settings = match admin.topic_settings(topic, TIMEOUT) {
        Ok(settings) if settings.is_empty() => Err("the brokers have returned no settings".to_owned()),
        settings => settings.map_err(|error| error.to_string()),
    };
    Ok((partitions, settings))
}
