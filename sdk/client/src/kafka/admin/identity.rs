//! Verifies a cluster's id, because its address may have been reused by another cluster.
//!
//! librdkafka accepts whichever cluster it finds at an address, and can send records on a new connection
//! before it has requested metadata there. Each connection is therefore verified before its first use.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::{metadata::ClusterSpec, text::escaped};

use super::{
    KafkaAdmin,
    shared_check::{SharedCheck, Verdict},
};
use crate::{
    engine::{ClusterAdmin, EngineError, FailureKind, OpenError, admin_spec::admin_spec},
    kafka::{
        config::ClientSettings,
        connection::ConnectionMonitor,
        error::{failure, from_code},
        ffi::{self, ApiKey, Client, ErrorCode, Interceptor, Response},
        logging::ClientLog,
        tokens::TokenCache,
    },
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Long enough for a distant broker with TLS and SASL.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the check before a client opens covers its first connection to each broker.
const OPEN_CHECK_VALIDITY: Duration = Duration::from_secs(10);
/// A check takes about four round trips. One that takes longer than the sum of these may lack a place under a
/// connection limit.
const MIN_PATIENCE: Duration = Duration::from_secs(1);
const PATIENCE_ROUND_TRIPS: u32 = 4;
/// librdkafka starts every connection with this version of `ApiVersions` or a later one, and repeats the
/// request with version 0 for an old broker.
const FIRST_REQUEST_VERSION: i16 = 3;

/// The check of one client's connections.
pub(crate) struct IdentityCheck {
    /// With the client's own security properties.
    cluster: ClusterSpec,
    stated: String,
    tokens: TokenCache,
    verified_at: Option<Instant>,
    /// The client that has verified the id, until the check is installed.
    admin: Option<KafkaAdmin>,
}

impl IdentityCheck {
    /// Checks the cluster before a client with `properties` opens. Returns `None` if the registry has no id.
    ///
    /// Fails if the brokers report another id than the registry. An unreachable cluster passes, because an
    /// outage must not look like a wrong address. Every connection is verified then.
    pub(crate) fn begin(
        cluster: &ClusterSpec,
        properties: &[(String, String)],
        tokens: &TokenCache,
    ) -> Result<Option<Self>, OpenError> {
        let Some(stated) = cluster.kafka_id.clone() else { return Ok(None) };
        let cluster = admin_spec(cluster, properties);
        let admin = KafkaAdmin::open(&cluster, tokens)?;
        let verified_at = match admin.cluster_id(OPEN_TIMEOUT) {
            Ok(found) if found == stated => Some(Instant::now()),
            Ok(found) => {
                return Err(OpenError::OtherCluster { cluster: cluster.name.to_string(), stated, found });
            }
            Err(error) => {
                tracing::warn!(cluster = %cluster.name, error = %escaped(&error),
                    "cannot verify the cluster id");
                None
            }
        };
        Ok(Some(Self {
            cluster,
            stated,
            tokens: tokens.clone(),
            verified_at,
            admin: verified_at.and(Some(admin)),
        }))
    }

    /// Returns a connected admin client, unless the cluster did not respond.
    pub(in crate::kafka) fn admin(&self) -> Option<&KafkaAdmin> {
        self.admin.as_ref()
    }

    /// Returns the same check for a client that opens at the same time, without the admin client.
    pub(in crate::kafka) fn share(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            stated: self.stated.clone(),
            tokens: self.tokens.clone(),
            verified_at: self.verified_at,
            admin: None,
        }
    }

    /// For a client that compares the id in its responses by itself, which misses only a change of cluster.
    pub(super) fn of_later_connections(cluster: &ClusterSpec, tokens: &TokenCache) -> Option<Self> {
        let stated = cluster.kafka_id.clone()?;
        Some(Self {
            cluster: cluster.clone(),
            stated,
            tokens: tokens.clone(),
            verified_at: Some(Instant::now()),
            admin: None,
        })
    }

    /// Makes the client end each connection that is not verified. `monitor` explains its timeouts then.
    pub(in crate::kafka) fn install(self, settings: &mut ClientSettings, monitor: &Arc<ConnectionMonitor>) {
        let log = ClientLog::new(self.cluster.name.as_str(), settings.get("client.id").unwrap_or_default());
        let monitor = Arc::clone(monitor);
        settings.intercept(Arc::new(ConnectionCheck {
            check: Self { admin: None, ..self },
            monitor,
            log,
            brokers: Mutex::default(),
        }));
    }

    /// Asks the broker that `target` names with a client of its own.
    fn verify(&self, target: &ClusterSpec) -> Verdict {
        let cluster = ClusterSpec { kafka_id: None, ..target.clone() };
        let admin = match KafkaAdmin::open(&cluster, &self.tokens) {
            Ok(admin) => admin,
            Err(error) => return Verdict::Refused(error.to_string()),
        };
        match admin.cluster_id(CONNECTION_TIMEOUT) {
            Ok(found) if found == self.stated => Verdict::Verified,
            Ok(found) => Verdict::Refused(other_cluster(&cluster, &self.stated, found)),
            Err(error) if error.kind == FailureKind::Denied => Verdict::Denied,
            Err(error) => Verdict::Refused(unverified(target, &error.to_string())),
        }
    }
}

fn unverified(target: &ClusterSpec, reason: &str) -> String {
    format!("cannot verify the cluster id at {}: {reason}", target.bootstrap)
}

impl KafkaAdmin {
    /// Returns the settings for a further client of this cluster, such as a reader of its logs. That client
    /// verifies its later connections, and [`Self::confirm_identity`] verifies the first one.
    pub(super) fn helper_settings(&self) -> Result<ClientSettings, OpenError> {
        let mut settings = ClientSettings::admin(&self.cluster)?;
        if let Some(check) = IdentityCheck::of_later_connections(&self.cluster, &self.tokens) {
            check.install(&mut settings, &self.monitor);
        }
        Ok(settings)
    }

    /// Waits until `helper` has connected, and fails unless it has found the cluster that the registry names.
    /// This client's own connections prove nothing, because they may be older than a change of address.
    pub(super) fn confirm_identity(&self, helper: &Client, timeout: Duration) -> Result<(), EngineError> {
        let Some(stated) = &self.cluster.kafka_id else { return Ok(()) };
        match ffi::cluster_id(helper, timeout) {
            Some(found) if found == *stated => Ok(()),
            Some(found) => {
                Err(failure(FailureKind::Unreachable, other_cluster(&self.cluster, stated, found)))
            }
            None => Err(self.name_cluster(&from_code(ErrorCode::OPERATION_TIMED_OUT), timeout)),
        }
    }
}

/// Describes brokers that report another id than the registry.
pub(super) fn other_cluster(cluster: &ClusterSpec, stated: &str, found: String) -> String {
    OpenError::OtherCluster { cluster: cluster.name.to_string(), stated: stated.to_owned(), found }
        .to_string()
}

struct ConnectionCheck {
    check: IdentityCheck,
    monitor: Arc<ConnectionMonitor>,
    log: ClientLog,
    brokers: Mutex<Brokers>,
}

#[derive(Default)]
struct Brokers {
    /// By broker id.
    addresses: HashMap<String, String>,
    /// The names of those that have connected while the first check was valid.
    connected: HashSet<String>,
    /// When a connection was last admitted, by its address and by whether it carries a broker's id.
    admitted_at: HashMap<(String, bool), Instant>,
    /// By address. These references keep a verdict for the next connection.
    checks: HashMap<String, Arc<SharedCheck>>,
}

impl Brokers {
    /// Returns the address behind a broker's name. A coordinator's name has only the id.
    fn locate(&mut self, name: &str) -> Option<String> {
        let (address, id) = name.rsplit_once('/')?;
        if address.contains(':') {
            self.addresses.insert(id.to_owned(), address.to_owned());
        }
        self.addresses.get(id).cloned()
    }
}

impl Interceptor for ConnectionCheck {
    fn on_broker(&self, name: &str) {
        self.brokers.lock().locate(name);
    }

    fn on_response(&self, response: &Response<'_>) {
        if response.api != ApiKey::API_VERSIONS || response.version < FIRST_REQUEST_VERSION {
            return;
        }
        let name = response.broker();
        let mut brokers = self.brokers.lock();
        let address = brokers.locate(&name);
        let is_recent = self.check.verified_at.is_some_and(|at| at.elapsed() < OPEN_CHECK_VALIDITY);
        let has_id = name.rsplit_once('/').is_some_and(|(_, id)| id.parse::<u32>().is_ok());
        if is_recent && brokers.connected.insert(name) {
            return;
        }
        let bootstrap = address.unwrap_or_else(|| self.check.cluster.bootstrap.clone());
        let target = ClusterSpec { bootstrap: bootstrap.clone(), ..self.check.cluster.clone() };
        let key = (bootstrap.clone(), has_id);
        let admitted_at = brokers.admitted_at.get(&key).copied();
        let shared = Arc::clone(brokers.checks.entry(bootstrap).or_insert_with(|| SharedCheck::of(&target)));
        let patience = (MIN_PATIENCE + response.round_trip * PATIENCE_ROUND_TRIPS).min(CONNECTION_TIMEOUT);
        drop(brokers);
        let (check, checked) = (self.check.share(), target.clone());
        let verdict = shared.verdict(patience, admitted_at, move || check.verify(&checked));
        let is_pending = verdict.is_none();
        let refusal = match verdict {
            // After a denial, the broker rejects the same credentials on the connection, which reports that.
            Some(Verdict::Verified | Verdict::Denied) => {
                self.brokers.lock().admitted_at.insert(key, Instant::now());
                None
            }
            Some(Verdict::Refused(reason)) => Some(reason),
            None => Some(unverified(
                &target,
                "a second connection has no answer yet; is there a connection limit?",
            )),
        };
        if let Some(reason) = &refusal {
            response.disconnect();
            self.log.warn("cluster id", reason);
        }
        self.monitor.set_refusal(refusal);
        if is_pending {
            // librdkafka would reconnect at once, and take the place that the check needs.
            shared.await_end(CONNECTION_TIMEOUT);
        }
    }
}
