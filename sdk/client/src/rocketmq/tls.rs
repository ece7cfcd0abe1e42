//! TLS to name servers and brokers, with librdkafka's properties and the same OpenSSL.

use std::{fs, path::Path, pin::Pin};

use openssl::{
    error::ErrorStack,
    pkcs12::Pkcs12,
    pkey::{PKey, Private},
    ssl::{SslConnector, SslConnectorBuilder, SslFiletype, SslMethod, SslVerifyMode},
    x509::{
        X509, X509VerifyResult,
        store::{X509Lookup, X509StoreBuilder},
        verify::X509VerifyFlags,
    },
};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::{config::Settings, error::failure};
use crate::engine::{EngineError, FailureKind, OpenError};

/// A vendored OpenSSL looks for the system's CAs in a directory that few systems have.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The reason why a property cannot be applied. It never contains a key.
type Invalid = Box<dyn std::error::Error>;

pub(super) struct Tls {
    connector: SslConnector,
    verifies_host: bool,
}

impl Tls {
    /// Reads the files that the properties name. Blocks.
    pub(super) fn new(settings: &Settings<'_>) -> Result<Self, OpenError> {
        let unusable = |error: ErrorStack| settings.invalid(&format!("cannot set up TLS: {error}"));
        let mut builder = SslConnector::builder(SslMethod::tls_client()).map_err(unusable)?;
        let mut trusted = X509StoreBuilder::new().map_err(unusable)?;
        let has_authorities = apply(settings, "ssl.ca.pem", |pem| trust(&mut trusted, pem.as_bytes()))?
            | apply(settings, "ssl.ca.location", |path| trust_location(&mut trusted, path))?;
        if !has_authorities {
            trust_system(&mut trusted)
                .map_err(|error| settings.invalid(&format!("cannot load the system's CAs: {error}")))?;
        }
        apply(settings, "ssl.crl.location", |path| {
            trusted.add_lookup(X509Lookup::file())?.load_crl_file(path, SslFiletype::PEM)?;
            Ok(trusted.set_flags(X509VerifyFlags::CRL_CHECK)?)
        })?;
        builder.set_cert_store(trusted.build());
        identify(settings, &mut builder)?;
        // With an anonymous suite, the server would need no certificate, and OpenSSL would verify nothing.
        apply(settings, "ssl.cipher.suites", |list| Ok(builder.set_cipher_list(&format!("{list}:!aNULL"))?))?;
        apply(settings, "ssl.curves.list", |list| Ok(builder.set_groups_list(list)?))?;
        apply(settings, "ssl.sigalgs.list", |list| Ok(builder.set_sigalgs_list(list)?))?;
        for property in ["ssl.engine.location", "ssl.providers"] {
            apply(settings, property, |_| Err("the RocketMQ engine does not support it".into()))?;
        }
        let is = |property, value: &str| {
            Ok(settings.text(property)?.is_some_and(|it| it.eq_ignore_ascii_case(value)))
        };
        if is("enable.ssl.certificate.verification", "false")? {
            builder.set_verify(SslVerifyMode::NONE);
        }
        Ok(Self {
            connector: builder.build(),
            verifies_host: !is("ssl.endpoint.identification.algorithm", "none")?,
        })
    }

    pub(super) async fn connect(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> Result<SslStream<TcpStream>, EngineError> {
        let failed =
            |kind, cause: String| failure(kind, format!("TLS handshake failed with {address}: {cause}"));
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let session =
            self.connector.configure().and_then(|it| it.verify_hostname(self.verifies_host).into_ssl(host));
        let stream = session.and_then(|session| SslStream::new(session, socket));
        let mut stream = stream.map_err(|error| failed(FailureKind::Other, error.to_string()))?;
        let Err(error) = Pin::new(&mut stream).connect().await else { return Ok(stream) };
        Err(match stream.ssl().verify_result() {
            X509VerifyResult::OK if error.to_string().contains(" alert ") => {
                failed(FailureKind::Denied, error.to_string())
            }
            X509VerifyResult::OK => failed(FailureKind::Unreachable, error.to_string()),
            cause => failed(FailureKind::Denied, format!("certificate verify failed: {cause}")),
        })
    }
}

/// Passes the value of a property to `action`, and returns whether it is set.
fn apply(
    settings: &Settings<'_>,
    property: &str,
    action: impl FnOnce(&str) -> Result<(), Invalid>,
) -> Result<bool, OpenError> {
    let Some(value) = settings.text(property)?.filter(|value| !value.is_empty()) else { return Ok(false) };
    action(&value)
        .map(|()| true)
        .map_err(|error| settings.invalid(&format!("cannot apply {property}: {error}")))
}

fn trust(trusted: &mut X509StoreBuilder, pem: &[u8]) -> Result<(), Invalid> {
    let certificates = X509::stack_from_pem(pem)?;
    if certificates.is_empty() {
        return Err("it holds no certificate".into());
    }
    Ok(certificates.into_iter().try_for_each(|certificate| trusted.add_cert(certificate))?)
}

fn trust_location(trusted: &mut X509StoreBuilder, path: &str) -> Result<(), Invalid> {
    if path == "probe" {
        trust_system(trusted)
    } else if Path::new(path).is_dir() {
        Ok(trusted.add_lookup(X509Lookup::hash_dir())?.add_dir(path, SslFiletype::PEM)?)
    } else {
        trust(trusted, &fs::read(path)?)
    }
}

fn trust_system(trusted: &mut X509StoreBuilder) -> Result<(), Invalid> {
    trusted.set_default_paths()?;
    let bundle =
        SYSTEM_BUNDLES.iter().filter(|_| cfg!(feature = "ssl-vendored")).find_map(|path| fs::read(path).ok());
    bundle.map_or(Ok(()), |pem| trust(trusted, &pem))
}

/// Sets the client's certificate and key, if it has them.
fn identify(settings: &Settings<'_>, builder: &mut SslConnectorBuilder) -> Result<(), OpenError> {
    let mut chain = Vec::new();
    let mut key: Option<PKey<Private>> = None;
    let mut set_chain = |pem: &[u8]| Ok(X509::stack_from_pem(pem).map(|found| chain = found)?);
    apply(settings, "ssl.certificate.location", |path| set_chain(&fs::read(path)?))?;
    apply(settings, "ssl.certificate.pem", |pem| set_chain(pem.as_bytes()))?;
    // Without a password, OpenSSL would ask for one on the terminal.
    let password = settings.text("ssl.key.password")?.unwrap_or_default();
    let mut set_key = |pem: &[u8]| {
        Ok(PKey::private_key_from_pem_passphrase(pem, password.as_bytes()).map(|found| key = Some(found))?)
    };
    apply(settings, "ssl.key.location", |path| set_key(&fs::read(path)?))?;
    apply(settings, "ssl.key.pem", |pem| set_key(pem.as_bytes()))?;
    let password = settings.text("ssl.keystore.password")?.unwrap_or_default();
    apply(settings, "ssl.keystore.location", |path| {
        let store = Pkcs12::from_der(&fs::read(path)?)?.parse2(&password)?;
        chain = store.cert.into_iter().chain(store.ca.into_iter().flatten()).collect();
        key = store.pkey;
        Ok(())
    })?;
    let mut chain = chain.into_iter();
    let set = match (chain.next(), key) {
        (None, None) => return Ok(()),
        (Some(certificate), Some(key)) => builder
            .set_certificate(&certificate)
            .and_then(|()| chain.try_for_each(|issuer| builder.add_extra_chain_cert(issuer)))
            .and_then(|()| builder.set_private_key(&key)),
        _ => return Err(settings.invalid("a client certificate needs both the certificate and its key")),
    };
    set.map_err(|error| settings.invalid(&format!("cannot use the client certificate: {error}")))
}
