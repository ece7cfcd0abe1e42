//! Connection options for `ZooKeeper`.

use std::time::Duration;

use zookeeper_client::{Client, SessionInfo};

use super::{
    acl::NodeAcl,
    addresses::with_each_address,
    connection::ConnectError,
    credentials::{Credentials, Login, invalid},
    tls::ZooKeeperTls,
};
use crate::{
    config::address::is_host,
    registry::{path::check_path, port::RegistryError},
};

/// `ZooKeeper` takes the session timeout as milliseconds in 31 bits.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);
/// Every path of a request starts with the chroot, and a server drops the connection at a request above 1
/// MiB.
const MAX_CHROOT_BYTES: usize = 1024;

/// Connection options for a [`ZooKeeper`](super::ZooKeeper) client. They are validated when the client starts and
/// cannot change afterwards.
///
/// ```
/// use std::time::Duration;
/// use zms_sdk::registry::ZooKeeperOptions;
///
/// let options = ZooKeeperOptions::new("zk1:2181,zk2:2181,zk3:2181/prod")
///     .session_timeout(Duration::from_secs(20))
///     .digest("billing", "secret");
/// assert!(!format!("{options:?}").contains("secret"));
/// ```
#[derive(Debug, Clone)]
pub struct ZooKeeperOptions {
    pub(super) connect: String,
    pub(super) session_timeout: Duration,
    pub(super) request_timeout: Duration,
    pub(super) connect_timeout: Duration,
    pub(super) credentials: Credentials,
    acl: Option<NodeAcl>,
}

impl ZooKeeperOptions {
    /// Creates options for a connect string: comma-separated `host:port` pairs, optionally followed by a chroot. The
    /// port defaults to 2181, and IPv6 addresses go in brackets. The chroot is created with the first node.
    ///
    /// Servers are tried in random order to spread the load. Some of them may be down or unresolvable.
    pub fn new(connect: impl Into<String>) -> Self {
        Self {
            connect: connect.into(),
            session_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(10),
            credentials: Credentials::default(),
            acl: None,
        }
    }

    /// Sets how long the servers keep the session and its registrations without a heartbeat. Default: 10 s. The servers
    /// clamp it to between 2 and 20 ticks (4 s to 40 s by default).
    ///
    /// A longer timeout tolerates longer process or network pauses, but a dead client stays registered longer, and a
    /// migration waits for it. The client abandons an unresponsive server after two fifths of the timeout.
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = timeout;
        self
    }

    /// Sets how long a call may take before it fails with [`RegistryError::Unavailable`]. Default: 5 s.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Sets how long [`ZooKeeper::connect`](super::ZooKeeper::connect) waits for the first session. Default: 10 s. It
    /// does not apply to reconnects or to [`ZooKeeper::start`](super::ZooKeeper::start).
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Authenticates with `ZooKeeper`'s `digest` scheme. Default: none.
    ///
    /// This grants access to nodes whose ACL names the identity; [`acl`](Self::acl) sets the ACL of new nodes. Without
    /// [TLS](Self::tls), the password is sent in plain text. It may be a reference, `${env:NAME}` or `${file:/path}`,
    /// which is resolved for each connection.
    #[must_use]
    pub fn digest(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials.digest = Some(Login::new(user, password));
        self
    }

    /// Authenticates with SASL (DIGEST-MD5). Default: none. Requires the `zookeeper-sasl` feature.
    ///
    /// The identity has the scheme `sasl` and can be combined with [`digest`](Self::digest). The password is not sent
    /// over the network, and may be a reference.
    #[must_use]
    pub fn sasl(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials.sasl = Some(Login::new(user, password));
        self
    }

    /// Sets the ACL of new persistent nodes. Default: [`NodeAcl::guarded`] with [`digest`](Self::digest) or
    /// [`sasl`](Self::sasl), and otherwise [`NodeAcl::open`].
    #[must_use]
    pub fn acl(mut self, acl: NodeAcl) -> Self {
        self.acl = Some(acl);
        self
    }

    /// Enables TLS. The connect string must name the servers' `secureClientPort`. Default: none. Requires the
    /// `zookeeper-tls` feature.
    #[must_use]
    pub fn tls(mut self, tls: ZooKeeperTls) -> Self {
        self.credentials.tls = Some(tls);
        self
    }

    /// Returns the connect string as it was given.
    pub fn connect_string(&self) -> &str {
        &self.connect
    }

    pub(super) fn node_acl(&self) -> NodeAcl {
        let default = if self.credentials.has_identity() { NodeAcl::guarded } else { NodeAcl::open };
        self.acl.clone().unwrap_or_else(default)
    }

    /// Replaces the connect string.
    pub(crate) fn at(mut self, connect: impl Into<String>) -> Self {
        self.connect = connect.into();
        self
    }

    /// Returns an error in the credentials that can be detected without connecting, if there is one.
    pub(crate) fn credentials_fault(&self) -> Option<String> {
        self.credentials.fault()
    }

    /// Validates the options and normalizes the connect string.
    pub(super) fn checked(mut self) -> Result<Self, RegistryError> {
        self.connect = normalize(&self.connect)?;
        for (name, timeout, limit) in [
            ("session_timeout", self.session_timeout, MAX_SESSION_TIMEOUT),
            ("request_timeout", self.request_timeout, Duration::MAX),
            ("connect_timeout", self.connect_timeout, Duration::MAX),
        ] {
            if timeout < Duration::from_millis(1) || timeout > limit {
                return Err(invalid(format!("{name} of {timeout:?} is out of range")));
            }
        }
        self.credentials.fault().map_or(Ok(self), |fault| Err(invalid(fault)))
    }

    /// Tries each server once, and resumes `session` or starts a new one. The supervisor handles retries. `credentials`
    /// are those of these options, with their references resolved.
    pub(super) async fn connect(
        &self,
        credentials: &Credentials,
        session: Option<&SessionInfo>,
    ) -> Result<Client, ConnectError> {
        let connector = Client::connector().with_session_timeout(self.session_timeout).with_fail_eagerly();
        // Selects `create`, which every release accepts, instead of `create2`.
        let mut connector = credentials.apply_to(connector.with_server_version(3, 4, 0));
        if let Some(session) = session {
            connector = connector.with_session(session.clone());
        }
        #[cfg(feature = "zookeeper-tls")]
        if let Some(tls) = &credentials.tls {
            return super::handshake::connect(self, tls, connector).await;
        }
        connector
            .connect(&with_each_address(&self.connect).await)
            .await
            .map_err(|error| ConnectError::new(self, error))
    }
}

fn normalize(connect: &str) -> Result<String, RegistryError> {
    if connect.contains("://") {
        return Err(invalid(format!("connect string {connect:?}: write host:port, without a scheme")));
    }
    let (servers, chroot) = match connect.find('/') {
        Some(start) => (&connect[..start], connect[start..].trim().trim_end_matches('/')),
        None => (connect, ""),
    };
    if chroot.contains(',') {
        return Err(invalid(format!(
            "connect string {connect:?}: write the chroot once, at the end, as in zk1:2181,zk2:2181/prod"
        )));
    }
    if chroot.len() > MAX_CHROOT_BYTES {
        return Err(invalid(format!("the chroot has more than {MAX_CHROOT_BYTES} bytes")));
    }
    if !chroot.is_empty() {
        check_path(chroot)?;
    }
    let servers = servers.split(',').map(|server| server_address(connect, server.trim()));
    Ok(servers.collect::<Result<Vec<_>, _>>()?.join(",") + chroot)
}

fn server_address(connect: &str, server: &str) -> Result<String, RegistryError> {
    let bracketed = server.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let bracketed = bracketed.filter(|(_, port)| port.is_empty() || port.starts_with(':'));
    let (host, port) = match bracketed {
        Some((address, port)) => (format!("[{address}]"), port.strip_prefix(':')),
        None => match server.split_once(':') {
            Some((host, port)) => (host.to_owned(), Some(port)),
            None => (server.to_owned(), None),
        },
    };
    match port.unwrap_or("2181").parse::<u16>() {
        Ok(port) if is_host(&host) && port > 0 => Ok(format!("{host}:{port}")),
        _ => Err(invalid(format!(
            "connect string {connect:?}: {server:?} is not host:port; separate servers by commas"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_strings_take_several_servers_and_a_chroot() {
        let same = [
            ("zk1", "zk1:2181"),
            ("zk1:2182, zk2", "zk1:2182,zk2:2181"),
            ("zk1:2181,zk2:2181/prod", "zk1:2181,zk2:2181/prod"),
            ("zk1/", "zk1:2181"),
            ("zk1/prod/eu/", "zk1:2181/prod/eu"),
            ("[::1]:2181,[fe80::2]/a", "[::1]:2181,[fe80::2]:2181/a"),
        ];
        for (given, expected) in same {
            assert_eq!(normalize(given).unwrap(), expected, "{given}");
        }
    }

    #[test]
    fn malformed_connect_strings_are_refused_before_any_attempt() {
        for given in [
            "",
            ",",
            "zk1,",
            "zk1:",
            "zk1:0",
            "zk1:70000",
            "zk1:x",
            ":2181",
            "[]",
            "zk1//a",
            "a b",
            "zk1;zk2",
            "[::1]2182",
            "tcp://zk1",
        ] {
            assert!(matches!(normalize(given), Err(RegistryError::Invalid { .. })), "{given:?}");
        }
    }

    #[test]
    fn a_chroot_before_the_last_server_is_explained() {
        for given in ["h:2181/x,h:2181/x", "h/x,g"] {
            assert!(normalize(given).unwrap_err().to_string().contains("chroot once, at the end"), "{given}");
        }
    }

    #[test]
    fn zero_timeouts_are_refused() {
        let options = ZooKeeperOptions::new("zk1");
        for wrong in [
            options.clone().session_timeout(Duration::ZERO),
            options.clone().session_timeout(Duration::MAX),
            options.clone().request_timeout(Duration::ZERO),
            options.clone().connect_timeout(Duration::ZERO),
        ] {
            assert!(matches!(wrong.checked(), Err(RegistryError::Invalid { .. })));
        }
        assert!(options.checked().is_ok());
    }

    #[test]
    fn credentials_do_not_appear_in_debug() {
        let tls = ZooKeeperTls::new("s3cr3t").identity("s3cr3t", "s3cr3t");
        let options =
            ZooKeeperOptions::new("zk1").digest("billing", "s3cr3t").sasl("audit", "s3cr3t").tls(tls);
        let text = format!("{options:?}");
        assert!(text.contains("billing") && text.contains("audit") && !text.contains("s3cr3t"), "{text}");
    }
}
