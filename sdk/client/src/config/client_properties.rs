//! The effective security properties of one client, and whether an entry or the service has set each.

use std::collections::BTreeMap;

use zms_core::{
    metadata::{
        ClusterSpec,
        property::{self, Scope, alias::canonical},
    },
    routing::resolve::BROKER_KIND_PROPERTY,
};

use super::secret;

/// In the spec of an admin client, this lists the properties that are the service's own. No entry can set it.
pub(crate) const OWN_PROPERTIES: &str = "zms.own.properties";
pub(super) const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// A client trusts the CAs of both properties of a pair.
const AUTHORITIES: [[&str; 2]; 2] =
    [["ssl.ca.location", "ssl.ca.pem"], ["https.ca.location", "https.ca.pem"]];

/// Not `Debug`, because values may be secrets.
pub(crate) struct ClientProperties<'a> {
    cluster: &'a ClusterSpec,
    /// What the client has besides: the service's own properties, and those of a topic's or a group's entry.
    added: &'a [(String, String)],
    /// The values that win, by their canonical names, and whether each is the service's own.
    effective: BTreeMap<&'a str, (&'a str, bool)>,
}

impl<'a> ClientProperties<'a> {
    /// The properties whose references are resolved to find out where credentials go.
    pub(super) const DESTINATION: [&'static str; 4] = [PROTOCOL, MECHANISM, HOST_CHECK, TOKEN_ENDPOINT];

    pub(crate) fn new(cluster: &'a ClusterSpec, added: &'a [(String, String)]) -> Self {
        let of_cluster =
            cluster.properties.iter().map(|(name, value)| (name, value, is_marked(cluster, name)));
        let all = of_cluster.chain(added.iter().map(|(name, value)| (name, value, !is_tuning(name))));
        let effective =
            all.map(|(name, value, is_own)| (canonical(name), (value.as_str(), is_own))).collect();
        Self { cluster, added, effective }
    }

    /// Returns the properties that may come from an entry. An engine resolves the overridden ones too.
    pub(super) fn of_entries(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let cluster = self.cluster;
        let of_cluster = cluster.properties.iter().filter(move |(name, _)| !is_marked(cluster, name));
        let tuning = self.added.iter().filter(|(name, _)| is_tuning(name)).map(|(name, value)| (name, value));
        of_cluster.chain(tuning).map(|(name, value)| (canonical(name), value.as_str()))
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &'a str> {
        self.cluster.bootstrap.split([',', ';', ' ']).filter(|server| !server.is_empty())
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.effective.get(name).map(|(value, _)| *value)
    }

    /// Returns `None` also for a reference that cannot be read, with which no client opens. Blocks.
    pub(super) fn resolved(&self, name: &str) -> Option<String> {
        Some(secret::resolve(self.get(name)?).ok()?.trim().to_owned())
    }

    pub(super) fn is_own(&self, name: &str) -> bool {
        self.effective.get(name).is_some_and(|(_, is_own)| *is_own)
    }

    /// Returns whether the client would present anything that is not written in the entry. Blocks.
    pub(super) fn has_local_credentials(&self) -> bool {
        let is_certificate = |name: &str| name.starts_with("ssl.key") || name.starts_with("ssl.certificate.");
        let has_certificate = self.protocol().ends_with("ssl") && self.has_local(is_certificate);
        // A token and a Kerberos ticket come from the process's environment. Kerberos is librdkafka's
        // default.
        let uses_password = |mechanism: String| mechanism == "PLAIN" || mechanism.starts_with("SCRAM-");
        let has_token = self.is_kafka() && !self.resolved(MECHANISM).is_some_and(uses_password);
        // `RocketMQ` signs its requests whatever the protocol.
        let logs_in = !self.is_kafka() || self.protocol().starts_with("sasl_");
        // Brokers receive the values of some other properties, such as `group.remote.assignor`.
        let is_other_secret = |(name, value)| !property::is_security(name) && secret::is_reference(value);
        has_certificate
            || (logs_in && (has_token || self.has_local(is_login)))
            || self.of_entries().any(is_other_secret)
    }

    /// Says how the entry exposes the client's credentials to the network, if it does. Blocks.
    pub(super) fn weakened_tls(&self) -> Option<&'static str> {
        // `RocketMQ` sends only signatures that are made with the password.
        let is_sent = |name: &str| is_login(name) && name != "sasl.password";
        if !self.protocol().ends_with("ssl") {
            let is_exposed = !self.is_own(PROTOCOL) && (self.is_kafka() || self.has_local(is_sent));
            return is_exposed.then_some("the entry's security.protocol has no TLS");
        }
        let is_unchecked =
            self.resolved(HOST_CHECK).is_some_and(|check| !check.eq_ignore_ascii_case("https"));
        (is_unchecked && !self.is_own(HOST_CHECK)).then_some("the entry turns off the check of host names")
    }

    /// Checks that the protocol of each address, if it has one, is that of the client. librdkafka would only
    /// log a difference, and leave the address out. Blocks.
    pub(crate) fn check_address_protocols(&self) -> Result<(), String> {
        let protocol = self.protocol();
        let is_unreadable = self.get(PROTOCOL).is_some() && self.resolved(PROTOCOL).is_none();
        let mut prefixes = self.servers().filter_map(|server| Some(server.split_once("://")?.0));
        match prefixes.find(|prefix| !prefix.eq_ignore_ascii_case(&protocol)) {
            Some(prefix) if self.is_kafka() && !is_unreadable => Err(format!(
                "its address starts with {prefix}://, but {PROTOCOL} {}; set {PROTOCOL}={}, or correct \
                 the address",
                if self.get(PROTOCOL).is_some() { "differs" } else { "is not set" },
                prefix.to_ascii_uppercase()
            )),
            _ => Ok(()),
        }
    }

    /// Returns the cluster for the engine. If the service names its own CAs, the entry cannot add any.
    pub(crate) fn into_cluster(self) -> ClusterSpec {
        let mut cluster = self.cluster.clone();
        cluster.properties.remove(OWN_PROPERTIES);
        for pair in AUTHORITIES.iter().filter(|pair| pair.iter().any(|name| self.is_own(name))) {
            cluster.properties.retain(|name, _| !pair.contains(&name.as_str()) || self.is_own(name));
        }
        cluster
    }

    fn protocol(&self) -> String {
        self.resolved(PROTOCOL).map_or_else(|| "plaintext".to_owned(), |it| it.to_ascii_lowercase())
    }

    fn is_kafka(&self) -> bool {
        self.get(BROKER_KIND_PROPERTY).is_none_or(|kind| kind.eq_ignore_ascii_case("kafka"))
    }

    /// Returns whether one of the selected properties is the service's own, a reference or a file.
    fn has_local(&self, selects: impl Fn(&str) -> bool) -> bool {
        self.effective.iter().any(|(name, (value, is_own))| {
            selects(name) && (*is_own || secret::is_reference(value) || name.ends_with(".location"))
        })
    }
}

fn is_login(name: &str) -> bool {
    name.starts_with("sasl.") && name != MECHANISM
}

fn is_marked(cluster: &ClusterSpec, name: &str) -> bool {
    cluster.properties.get(OWN_PROPERTIES).is_some_and(|own| own.split(',').any(|it| it == name))
}

/// Returns whether a topic's or a group's entry can set a property.
fn is_tuning(name: &str) -> bool {
    [Scope::Producer, Scope::Consumer].into_iter().flat_map(property::names).any(|known| known == name)
}
