//! Credentials and TLS settings for `ZooKeeper`.

use std::fmt;

use zms_core::metadata::name::MAX_NAME_LENGTH;
use zookeeper_client::Connector;

use super::tls::ZooKeeperTls;
use crate::{
    config::{Feature, secret},
    registry::port::RegistryError,
};

pub(super) const TLS: Feature = Feature { name: "zookeeper-tls", is_built: cfg!(feature = "zookeeper-tls") };
pub(super) const SASL: Feature =
    Feature { name: "zookeeper-sasl", is_built: cfg!(feature = "zookeeper-sasl") };

/// Passwords and certificates are literals, or references that are resolved for each connection.
#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    pub(super) digest: Option<Login>,
    pub(super) sasl: Option<Login>,
    pub(super) tls: Option<ZooKeeperTls>,
}

impl Credentials {
    /// Returns whether the connection logs in. A client certificate alone may give it no identity.
    pub(super) fn has_identity(&self) -> bool {
        self.digest.is_some() || self.sasl.is_some()
    }

    /// Returns a configuration error that can be detected without connecting, if there is one.
    pub(super) fn fault(&self) -> Option<String> {
        if self.digest.iter().chain(&self.sasl).any(|login| login.user.len() > MAX_NAME_LENGTH) {
            return Some(format!("the user name has more than {MAX_NAME_LENGTH} bytes"));
        }
        let wanted = [(self.tls.is_some(), TLS), (self.sasl.is_some(), SASL)];
        let missing = wanted.into_iter().find(|(is_wanted, feature)| *is_wanted && !feature.is_built);
        match (missing, &self.tls) {
            (Some((_, feature)), _) => Some(Feature::missing_message(feature.name)),
            (None, Some(tls)) => tls.fault().map(ToOwned::to_owned),
            (None, None) => None,
        }
    }

    /// Returns a copy with all secret references resolved.
    pub(super) async fn read(&self) -> Result<Self, RegistryError> {
        let mut read = self.clone();
        for (what, text) in read.secrets_mut() {
            if !secret::is_reference(text) {
                continue;
            }
            let reference = text.clone();
            let found = tokio::task::spawn_blocking(move || secret::resolve(&reference)).await;
            let found = found.map_err(|error| invalid(format!("ZooKeeper's {what}: {error}")))?;
            *text = found.map_err(|error| invalid(format!("ZooKeeper's {what}: {error}")))?;
        }
        Ok(read)
    }

    fn secrets_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut String)> {
        let digest = self.digest.iter_mut().map(|login| ("password", &mut login.password));
        let sasl = self.sasl.iter_mut().map(|login| ("SASL password", &mut login.password));
        digest.chain(sasl).chain(self.tls.iter_mut().flat_map(ZooKeeperTls::secrets_mut))
    }

    /// Adds the resolved credentials to a connector.
    pub(super) fn apply_to(&self, mut connector: Connector) -> Connector {
        if let Some(Login { user, password }) = &self.digest {
            connector = connector.with_auth("digest", format!("{user}:{password}").as_bytes());
        }
        #[cfg(feature = "zookeeper-sasl")]
        if let Some(Login { user, password }) = &self.sasl {
            let login = zookeeper_client::SaslOptions::digest_md5(user.clone(), password.clone());
            connector = connector.with_sasl(login);
        }
        connector
    }

    /// Returns the error for a failed authentication.
    pub(super) fn refused(&self) -> RegistryError {
        let reason = match &self.sasl {
            Some(login) => format!(
                "SASL user {:?} or its password is wrong (spaces in a password file count), or the server \
                 refuses DIGEST-MD5, as ZooKeeper 3.9.6 does without fips-mode=false",
                login.user
            ),
            None => "the server requires authentication, probably SASL, and this client has none".to_owned(),
        };
        RegistryError::Unauthenticated { reason }
    }
}

#[derive(Clone)]
pub(super) struct Login {
    user: String,
    password: String,
}

impl Login {
    pub(super) fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: secret::without_trailing_lines(&password.into()).to_owned() }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

pub(super) fn invalid(reason: String) -> RegistryError {
    RegistryError::Invalid { reason }
}
