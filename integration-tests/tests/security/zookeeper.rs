//! A `ZooKeeper` server that requires TLS, client certificates and SASL.

use std::fmt::Write as _;
use std::{fs, path::Path, sync::Arc, time::Duration};

use zms_integration_tests::{
    services::ZooKeeperServer,
    wait::{TIMEOUT, eventually_some_within, within_limit},
};
use zms_sdk::{
    Zms, ZmsBuilder,
    registry::{NodeAcl, ZooKeeper, ZooKeeperOptions, ZooKeeperTls},
};
use zms_sdk_client::registry::port::{RegistryError, SessionState, SharedRegistry};

use crate::{
    SECRET,
    certificates::{Authority, PASSWORD},
    logs,
    registry_support::{Recorder, session},
};

const RIGHT: &str = "zookeeper-hunter2";
const WRONG: &str = "mistaken-hunter2";
const SLOW_SERVER: Duration = Duration::from_secs(300);

struct SecuredZooKeeper {
    authority: Authority,
    server: ZooKeeperServer,
}

impl SecuredZooKeeper {
    fn start() -> Self {
        let authority = Authority::new();
        let (keys, trusted) = (authority.key_store("zookeeper"), authority.trust_store());
        let server = ZooKeeperServer::builder().tls(&keys, &trusted, PASSWORD).sasl("svc", RIGHT);
        Self { authority, server: server.start().unwrap() }
    }

    fn address(&self) -> String {
        self.server.secure_connect_string().unwrap()
    }

    fn options(&self, tls: ZooKeeperTls) -> ZooKeeperOptions {
        ZooKeeperOptions::new(self.address()).session_timeout(Duration::from_secs(20)).tls(tls)
    }

    /// Returns TLS options with a client certificate.
    fn tls(&self, name: &str) -> ZooKeeperTls {
        let identity = file(&self.authority.key_pem(name));
        ZooKeeperTls::new(file(&self.authority.pem())).identity(&*identity, &*identity)
    }

    async fn connect(&self, name: &str) -> SharedRegistry {
        let options = self.options(self.tls(name)).sasl("svc", RIGHT).acl(NodeAcl::guarded());
        Arc::new(connect(options).await.unwrap())
    }
}

/// Connects until the server responds. On a busy machine, a JVM's TLS handshake can take longer than a client waits.
async fn connect(options: ZooKeeperOptions) -> Result<ZooKeeper, RegistryError> {
    eventually_some_within(SLOW_SERVER, "the server responds", async || {
        Some(ZooKeeper::connect(options.clone()).await)
            .filter(|result| !result.as_ref().is_err_and(is_unanswered))
    })
    .await
}

/// Every TLS failure comes with a diagnosis, so a timeout without one means that the server was slow.
fn is_unanswered(error: &RegistryError) -> bool {
    matches!(error, RegistryError::Unavailable { .. }) && !error.to_string().contains("TLS handshake failed")
}

fn file(path: &Path) -> String {
    format!("${{file:{}}}", path.display())
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_works_with_tls_and_sasl() {
    logs::capture();
    let secured = SecuredZooKeeper::start();
    let (client, operator) = (secured.connect("client").await, secured.connect("operator").await);
    let recorder = Recorder::listening_to(&*client);

    operator.create("/topic", "a".into()).await.unwrap();
    assert_eq!(&client.watch("/topic").await.unwrap().unwrap().data[..], b"a");
    operator.set("/topic", "b".into(), 0).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/topic"]);
    client.register("/topic/me", "here".into()).await.unwrap();

    secured.server.kill();
    session(&client, |session| session.state == SessionState::Disconnected).await;
    secured.server.restart().unwrap();
    let after = session(&client, |session| session.state == SessionState::Connected).await;
    assert_eq!((after.epoch, after.connection), (1, 2), "the same session");
    let registered = client.read("/topic/me").await.unwrap().unwrap();
    assert_eq!((&registered.data[..], registered.version), (&b"here"[..], 0));
    assert_eq!(&client.read("/topic").await.unwrap().unwrap().data[..], b"b");
}

#[tokio::test(flavor = "multi_thread")]
async fn config_file_supplies_certificates_and_password() {
    logs::capture();
    let secured = SecuredZooKeeper::start();
    let directory = tempfile::tempdir().unwrap();
    let (config, password) = (directory.path().join("zms.toml"), directory.path().join("password"));
    fs::write(&password, RIGHT).unwrap();
    let (ca, identity) = (secured.authority.pem(), secured.authority.key_pem("client"));
    let text = format!(
        "[zookeeper]\nconnect = {:?}\nca = {ca:?}\ncertificate = {identity:?}\nkey = {identity:?}\nsasl = {:?}\n\
         session_timeout = \"60s\"\nconnect_timeout = \"1h\"\n",
        secured.address(),
        format!("svc:{}", file(&password)),
    );
    fs::write(&config, text).unwrap();
    let builder = ZmsBuilder::from_config(&config).unwrap().without_snapshot();
    let zms: Zms = within_limit(SLOW_SERVER, "the handle connects", builder.connect()).await.unwrap();
    assert_eq!(zms.status().registry.state, SessionState::Connected);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_errors_name_the_cause_and_no_secret() {
    logs::capture();
    let (secured, other_authority) = (SecuredZooKeeper::start(), Authority::new());
    let tls = secured.tls("client");
    let anonymous = ZooKeeperTls::new(file(&secured.authority.pem()));
    let wrong_ca = ZooKeeperTls::new(file(&other_authority.pem()));
    let missing_ca = ZooKeeperTls::new("${file:/surely/not/there.pem}");

    let mut shown = String::new();
    for (options, is_final, words) in [
        (secured.options(wrong_ca).sasl("svc", RIGHT), false, "signed by the configured CA"),
        (secured.options(anonymous).sasl("svc", RIGHT), false, "client certificate"),
        (secured.options(tls.clone()).sasl("svc", WRONG), true, "\"svc\" or its password is wrong"),
        (secured.options(tls), true, "probably SASL"),
        (secured.options(missing_ca), true, "CA certificate: ${file:/surely/not/there.pem} cannot be read"),
    ] {
        let _ = write!(shown, "{options:?}");
        let error = connect(options).await.unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
        // Errors that may be transient are retried until the timeout.
        assert_eq!(!matches!(error, RegistryError::Unavailable { .. }), is_final, "{error}");
        let _ = write!(shown, "{error} {error:?}");
    }
    shown += &logs::text();
    assert!(shown.contains("cannot connect to ZooKeeper"), "the output includes the log");
    logs::assert_without(&shown, &[SECRET, "PRIVATE KEY"]);
}
