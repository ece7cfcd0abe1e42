//! TLS settings for `ZooKeeper`.

use std::fmt;

/// Certificates for TLS connections to `ZooKeeper`. Host names are always verified.
///
/// Each value is PEM text or, preferably, a reference such as `${file:/path}` or `${env:NAME}`. References are resolved
/// for each connection, so a renewed certificate needs no restart.
///
/// ```
/// use zms_sdk::registry::{ZooKeeperOptions, ZooKeeperTls};
///
/// let tls = ZooKeeperTls::new("${file:/etc/ssl/zookeeper-ca.pem}")
///     .identity("${file:/etc/ssl/billing.pem}", "${file:/etc/ssl/billing.key}");
/// let options = ZooKeeperOptions::new("zk1:2281,zk2:2281").tls(tls);
/// ```
#[derive(Clone, Default)]
pub struct ZooKeeperTls {
    pub(super) ca: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

impl ZooKeeperTls {
    /// Creates settings that trust the certificate authorities in `ca`.
    pub fn new(ca: impl Into<String>) -> Self {
        Self { ca: Some(ca.into()), ..Self::default() }
    }

    /// Sets the client's certificate chain and private key, for servers that require mutual TLS. Default: none.
    #[must_use]
    pub fn identity(self, certificate: impl Into<String>, key: impl Into<String>) -> Self {
        Self { certificate: Some(certificate.into()), key: Some(key.into()), ..self }
    }

    pub(super) fn fault(&self) -> Option<&'static str> {
        match (&self.ca, &self.certificate, &self.key) {
            (None, ..) => Some("a client certificate for ZooKeeper also needs the CA of the servers"),
            (_, Some(_), None) => Some("ZooKeeper's client certificate needs its key"),
            (_, None, Some(_)) => Some("ZooKeeper's client key needs its certificate"),
            _ => None,
        }
    }

    /// Returns each configured value with its name for error messages.
    pub(super) fn secrets_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut String)> {
        let parts = [(CA, &mut self.ca), (CERTIFICATE, &mut self.certificate), (KEY, &mut self.key)];
        parts.into_iter().filter_map(|(what, text)| Some((what, text.as_mut()?)))
    }
}

const CA: &str = "CA certificate";
const CERTIFICATE: &str = "client certificate";
const KEY: &str = "client key";

impl fmt::Debug for ZooKeeperTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperTls").finish_non_exhaustive()
    }
}
