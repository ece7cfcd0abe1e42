//! Reads the properties that apply to `RocketMQ`. They have librdkafka's names, so that one configuration serves both engines.

use std::{collections::BTreeMap, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use zms_core::metadata::ClusterSpec;

use super::protocol::frame::Request;
use crate::{config::secret, engine::OpenError};

/// The properties of one client. Not `Debug`, because values may be secrets.
pub(super) struct Settings<'a> {
    pub(super) cluster: &'a ClusterSpec,
    properties: BTreeMap<&'a str, &'a str>,
}

impl<'a> Settings<'a> {
    /// `own` overrides the cluster's properties.
    pub(super) fn new(cluster: &'a ClusterSpec, own: &'a [(String, String)]) -> Self {
        let all = cluster.properties.iter().chain(own.iter().map(|(name, value)| (name, value)));
        Self { cluster, properties: all.map(|(name, value)| (name.as_str(), value.as_str())).collect() }
    }

    pub(super) fn name_servers(&self) -> Result<Vec<String>, OpenError> {
        let servers = self.cluster.bootstrap.split([',', ';']).filter(|server| !server.is_empty());
        let servers: Vec<_> = servers.map(str::to_owned).collect();
        if servers.is_empty() { Err(self.invalid("it has no name server")) } else { Ok(servers) }
    }

    pub(super) fn security(&self) -> Result<Security, OpenError> {
        let protocol = self.text("security.protocol")?.unwrap_or_default().to_ascii_uppercase();
        let has_tls = match protocol.as_str() {
            "" | "PLAINTEXT" | "SASL_PLAINTEXT" => false,
            "SSL" | "SASL_SSL" => true,
            _ => return Err(self.invalid("property security.protocol has an invalid value")),
        };
        if has_tls && cfg!(not(feature = "ssl")) {
            let reason = "security.protocol requires TLS, which needs the cargo feature `ssl`".to_owned();
            return Err(OpenError::MissingFeature { cluster: self.cluster.name.to_string(), reason });
        }
        Ok(Security {
            access_key: self.access_key()?,
            #[cfg(feature = "ssl")]
            tls: has_tls.then(|| super::tls::Tls::new(self)).transpose()?,
        })
    }

    fn access_key(&self) -> Result<Option<AccessKey>, OpenError> {
        match (self.text("sasl.username")?, self.text("sasl.password")?) {
            (Some(name), Some(secret)) => Ok(Some(AccessKey { name, secret })),
            (None, None) => Ok(None),
            _ => Err(self.invalid("an access key needs both sasl.username and sasl.password")),
        }
    }

    pub(super) fn number<T: FromStr>(&self, property: &str, default: T) -> Result<T, OpenError> {
        let parse = |text: String| {
            text.trim()
                .parse()
                .map_err(|_| self.invalid(&format!("property {property} has an invalid value")))
        };
        self.text(property)?.map_or(Ok(default), parse)
    }

    pub(super) fn invalid(&self, reason: &str) -> OpenError {
        OpenError::Config { cluster: self.cluster.name.to_string(), reason: reason.to_owned() }
    }

    pub(super) fn text(&self, property: &str) -> Result<Option<String>, OpenError> {
        let resolved = self.properties.get(property).map(|value| secret::resolve(value)).transpose();
        resolved.map_err(|error| OpenError::Secret {
            cluster: self.cluster.name.to_string(),
            property: property.to_owned(),
            reference: error.annotated_reference(),
        })
    }
}

/// How a client protects its connections.
#[derive(Default)]
pub(super) struct Security {
    pub(super) access_key: Option<AccessKey>,
    #[cfg(feature = "ssl")]
    pub(super) tls: Option<super::tls::Tls>,
}

/// The credentials that sign every request. Not `Debug`.
#[derive(Clone)]
pub(super) struct AccessKey {
    name: String,
    secret: String,
}

impl AccessKey {
    /// The signature covers the values of the fields, in the order of their names, and then the body.
    pub(super) fn sign(&self, request: Request) -> Request {
        let request = request.field("AccessKey", &self.name);
        let mut mac = Hmac::<Sha1>::new_from_slice(self.secret.as_bytes()).expect("any key length is valid");
        request.fields.values().for_each(|value| mac.update(value.as_bytes()));
        mac.update(&request.body);
        request.field("Signature", STANDARD.encode(mac.finalize().into_bytes()))
    }
}
