//! TLS connections, and diagnosis of failed handshakes, whose cause the client library does not report.

use std::{
    io::{self, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore, Stream,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use zookeeper_client::{Client, Connector, Error, TlsOptions};

use super::{
    addresses::with_each_address, connection::ConnectError, credentials::invalid, error::unavailable,
    options::ZooKeeperOptions, tls::ZooKeeperTls,
};
use crate::registry::port::RegistryError;

/// The timeout of each step of the diagnosis.
const LIMIT: Duration = Duration::from_secs(2);

/// Connects with TLS. The references in `tls` must already be resolved.
pub(super) async fn connect(
    options: &ZooKeeperOptions,
    tls: &ZooKeeperTls,
    connector: Connector,
) -> Result<Client, ConnectError> {
    let servers = &options.connect;
    let connector = connector.with_tls(library_options(tls, servers).map_err(ConnectError::Failed)?);
    let error = match connector.clone().secure_connect(servers).await {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };
    // The library verifies a certificate for the host that it is given, so this needs the addresses in it.
    let addresses = with_each_address(servers).await;
    if matches!(error, Error::NoHosts | Error::Timeout)
        && addresses != *servers
        && library_options(tls, &addresses).is_ok()
    {
        match connector.secure_connect(&addresses).await {
            Err(Error::NoHosts | Error::Timeout) => {}
            result => return result.map_err(|error| ConnectError::new(options, error)),
        }
    }
    // The library also returns these errors if a server is listening but the handshake fails.
    if matches!(error, Error::NoHosts | Error::Timeout)
        && let Some(reason) = diagnose(tls.clone(), servers.clone()).await
    {
        return Err(ConnectError::Failed(unavailable(reason)));
    }
    Err(ConnectError::new(options, error))
}

fn library_options(tls: &ZooKeeperTls, connect: &str) -> Result<TlsOptions, RegistryError> {
    // The library panics on such a name.
    if let Some((_, host)) = servers(connect).find(|(_, host)| ServerName::try_from(*host).is_err()) {
        return Err(invalid(format!("connect string {connect:?}: {host:?} is not a valid TLS server name")));
    }
    // Rustls panics if several crypto providers are compiled in and none is installed. An error means that one is.
    let _chosen = aws_lc_rs::default_provider().install_default();
    // Omit the contents, which may be a private key.
    let no_pem = |what: &str| invalid(format!("ZooKeeper's {what} is not valid PEM"));
    let ca = tls.ca.as_deref().unwrap_or_default();
    let options = TlsOptions::new().with_pem_ca(ca).map_err(|_| no_pem("CA certificate"))?;
    match (&tls.certificate, &tls.key) {
        (Some(certificate), Some(key)) => {
            options.with_pem_identity(certificate, key).map_err(|_| no_pem("client certificate or key"))
        }
        _ => Ok(options),
    }
}

/// Repeats the handshake with the first server that accepts a connection, and describes the failure. Returns `None` if
/// no server is reachable or the handshake succeeds.
async fn diagnose(tls: ZooKeeperTls, connect: String) -> Option<String> {
    let asked = tokio::task::spawn_blocking(move || {
        let (address, host, stream) =
            servers(&connect).find_map(|(address, host)| Some((address, host, open(address)?)))?;
        let error = probe_handshake(&tls, host, stream).err()?;
        Some(if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) {
            format!("{address} is listening, but gave no response to a TLS handshake within {LIMIT:?}")
        } else {
            format!("{address} is listening, but the TLS handshake failed: {}", describe(&error))
        })
    });
    asked.await.ok().flatten()
}

/// Returns the address and the host of each server.
fn servers(connect: &str) -> impl Iterator<Item = (&str, &str)> {
    let servers = connect.split('/').next().unwrap_or_default().split(',');
    servers.map(|address| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        (address, host.trim_matches(['[', ']']))
    })
}

fn open(address: &str) -> Option<TcpStream> {
    let stream =
        address.to_socket_addrs().ok()?.find_map(|it| TcpStream::connect_timeout(&it, LIMIT).ok())?;
    stream.set_read_timeout(Some(LIMIT)).ok()?;
    stream.set_write_timeout(Some(LIMIT)).ok()?;
    Some(stream)
}

/// Performs a handshake and one request. A server reports a missing client certificate only after the handshake.
fn probe_handshake(tls: &ZooKeeperTls, host: &str, mut stream: TcpStream) -> io::Result<()> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let config = client_config(tls).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut encrypted = Stream::new(&mut session, &mut stream);
    encrypted.write_all(b"ruok")?;
    encrypted.read(&mut [0; 8]).map(drop)
}

fn client_config(tls: &ZooKeeperTls) -> Result<ClientConfig, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(tls.ca.as_deref()));
    let provider =
        CryptoProvider::get_default().map_or_else(|| Arc::new(aws_lc_rs::default_provider()), Arc::clone);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    match PrivateKeyDer::from_pem_slice(tls.key.as_deref().unwrap_or_default().as_bytes()) {
        Ok(key) => builder.with_client_auth_cert(certificates(tls.certificate.as_deref()).collect(), key),
        Err(_) => Ok(builder.with_no_client_auth()),
    }
}

fn certificates(pem: Option<&str>) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.unwrap_or_default().as_bytes()).flatten()
}

/// Formats a handshake error with a hint.
fn describe(error: &io::Error) -> String {
    let advice = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            "; its certificate must name this host and be signed by the configured CA"
        }
        Some(rustls::Error::AlertReceived(_)) => "; it may require a client certificate that it trusts",
        _ => "",
    };
    format!("{error}{advice}")
}
