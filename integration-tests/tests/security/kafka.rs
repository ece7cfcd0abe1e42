//! A Kafka cluster with TLS and SASL.

use std::{
    fmt::Write as _,
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use tempfile::TempDir;
use zms_integration_tests::{
    recorder::Recorder,
    services::{KafkaCluster, ZooKeeperServer},
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    ClusterName, GroupName, Message, TopicName, Zms,
    admin::Format,
    kafka::{KafkaEngine, Token},
    producer::ProducerOptions,
    registry::{ZooKeeper, ZooKeeperOptions},
    status::{Cause, Health},
};
use zms_sdk_client::registry::port::Registry;
use zms_sdk_operator::admin::Admin;

use crate::{SECRET, certificates::Authority, logs};

/// Passwords that the broker accepts.
const PLAIN: &str = "plain-hunter2";
const SCRAM: &str = "scram-hunter2";
/// The login that the token source requires.
const TOKEN: &str = "token-hunter2";
const REGISTRY: &str = "registry-hunter2";
const WRONG: &str = "wrong-hunter2";

struct SecuredKafka {
    directory: TempDir,
    authority: Authority,
    kafka: KafkaCluster,
    zookeeper: ZooKeeperServer,
    registry: Arc<ZooKeeper>,
}

impl SecuredKafka {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let login = "org.apache.kafka.common.security";
        let kafka = KafkaCluster::builder()
            .sasl_ssl(&authority)
            .property("listener.name.client.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
            .property(
                "listener.name.client.plain.sasl.jaas.config",
                format!("{login}.plain.PlainLoginModule required user_svc=\"{PLAIN}\";"),
            )
            .property(
                "listener.name.client.oauthbearer.sasl.jaas.config",
                format!("{login}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";"),
            )
            .scram_user("svc", SCRAM)
            .start()
            .unwrap();
        let zookeeper = ZooKeeperServer::start().unwrap();
        let options = ZooKeeperOptions::new(zookeeper.connect_string()).digest("ops", REGISTRY);
        let registry = Arc::new(ZooKeeper::connect(options).await.unwrap());
        Self { directory, authority, kafka, zookeeper, registry }
    }

    /// Registers a cluster, a topic and a group called `name`. Returns the path of the password file.
    async fn register(&self, name: &str, mechanism: &str) -> PathBuf {
        let file = self.directory.path().join(name);
        fs::write(&file, WRONG).unwrap();
        let admin = Admin::new(Arc::clone(&self.registry) as Arc<dyn Registry>);
        let ca = self.authority.pem().display().to_string();
        let properties = [
            ("security.protocol", "SASL_SSL".to_owned()),
            ("sasl.mechanism", mechanism.to_owned()),
            ("sasl.username", "svc".to_owned()),
            ("sasl.password", format!("${{file:{}}}", file.display())),
            ("ssl.ca.location", ca),
        ];
        let cluster = ClusterName::new(name).unwrap();
        let describe = |meta: &mut zms_sdk::admin::ClusterMeta| {
            meta.bootstrap = self.kafka.bootstrap();
            meta.properties =
                properties.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        };
        admin.add_cluster(&cluster, Format::Json, describe).await.unwrap();
        let (topic, group) = (TopicName::new(name).unwrap(), GroupName::new(name).unwrap());
        admin.add_topic(&topic, Format::Json, &cluster, |_| ()).await.unwrap();
        admin.add_group(&group, Format::Json, &topic, |_| ()).await.unwrap();
        self.kafka.create_topic(name, 1).unwrap();
        file
    }

    async fn connect(&self) -> Zms {
        let producer = ProducerOptions::new()
            .property("message.timeout.ms", "3000")
            .property("request.timeout.ms", "1000");
        let options = ZooKeeperOptions::new(self.zookeeper.connect_string()).digest("ops", REGISTRY);
        let directory = self.directory.path().to_owned();
        let engine = KafkaEngine::new().tokens(move |cluster| {
            if fs::read_to_string(directory.join(cluster.as_str()))? != TOKEN {
                return Err("no login yet".into());
            }
            let end = SystemTime::now() + Duration::from_secs(3600);
            Ok(Token::new(unsigned_token("svc", end), "svc", end))
        });
        let builder = Zms::builder().zookeeper_with(options).producer(producer).without_snapshot();
        let allowed = [self.directory.path(), &self.authority.pem()].map(|path| path.display().to_string());
        let builder = builder.engine(Arc::new(engine)).allow_secrets(allowed).secret_hosts(["127.0.0.1"]);
        builder.reread_every(Duration::from_millis(500)).connect().await.unwrap()
    }
}

/// Returns an unsigned JWT, which the broker's unsecured validator accepts.
fn unsigned_token(subject: &str, end: SystemTime) -> String {
    let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs();
    let claims =
        format!(r#"{{"sub":"{subject}","iat":{},"exp":{}}}"#, seconds(SystemTime::now()), seconds(end));
    format!("{}.{}.", URL_SAFE_NO_PAD.encode(br#"{"alg":"none"}"#), URL_SAFE_NO_PAD.encode(claims))
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_rotate_at_runtime_and_are_never_shown() {
    logs::capture();
    let servers = SecuredKafka::start().await;
    let mut shown = String::new();

    for (name, mechanism, right) in
        [("plain", "PLAIN", PLAIN), ("scram", "SCRAM-SHA-256", SCRAM), ("token", "OAUTHBEARER", TOKEN)]
    {
        let file = servers.register(name, mechanism).await;
        let zms = servers.connect().await;
        let handled = Recorder::new();
        let subscription = handled.attach(zms.subscribe(name)).await;
        // The broker rejects this password, and clients opened with it never recover.
        let refused = zms.send(name, Message::new("refused")).await.unwrap_err();
        let cause = if name == "token" { "no login yet" } else { "authentication failed" };
        assert!(refused.to_string().contains(cause), "{refused}");
        let _ = write!(shown, "{refused} {refused:?} {:?} {:?}", subscription.inspect(), zms.status());

        fs::write(&file, right).unwrap();
        let accepted = async {
            while let Err(error) = zms.send(name, Message::new("accepted")).await {
                assert!(
                    error.is_retryable() || error.outcome() == zms_sdk::producer::SendOutcome::NotSent,
                    "{error}"
                );
            }
            subscription.ready().await.unwrap();
            handled.at_least(1).await.remove(0)
        };
        let delivery = within("the new password is used", accepted).await;
        assert_eq!(delivery.payload(), Some(&b"accepted"[..]), "{mechanism}");
        if name == "plain" {
            fs::write(&file, WRONG).unwrap();
            let is_it = |cause: &Cause| matches!(cause, Cause::Settings { reason } if reason.contains("authentication failed"));
            eventually(
                "the wrong password is reported",
                || matches!(subscription.health(), Health::Degraded { causes } if causes.iter().any(is_it)),
            )
            .await;
            assert_eq!(subscription.inspect().partitions.len(), 1, "the consumer keeps its client");
        }
        let _ = write!(shown, "{zms:?} {:?} {:?} {:?}", zms.health(), subscription.inspect(), zms.status());
        zms.close(TIMEOUT).await.unwrap();
    }

    servers.register("untrusted", "PLAIN").await;
    let admin = Admin::new(Arc::clone(&servers.registry) as Arc<dyn Registry>);
    let untrusted = ClusterName::new("untrusted").unwrap();
    admin.set_cluster(&untrusted, |meta| drop(meta.properties.remove("ssl.ca.location"))).await.unwrap();
    let refused = servers.connect().await.send("untrusted", Message::new("refused")).await.unwrap_err();
    assert!(refused.to_string().contains("TLS handshake failed"), "{refused}");

    shown += &nodes(&*servers.registry, "/zms").await;
    assert!(
        shown.contains("sasl.password") && shown.contains("${file:"),
        "the output includes the entries: {shown}"
    );
    shown += &logs::text();
    assert!(shown.contains("credentials changed"), "the output includes the log");
    let start_of_tokens = URL_SAFE_NO_PAD.encode(br#"{"alg":"none"}"#);
    logs::assert_without(&shown, &[SECRET, &start_of_tokens]);
}

/// Returns the names and data of a node and all its descendants.
async fn nodes(registry: &dyn Registry, path: &str) -> String {
    let node = registry.read(path).await.unwrap();
    let mut text = node.map_or_default(|node| String::from_utf8_lossy(&node.data).into_owned());
    for child in registry.children(path).await.unwrap().unwrap_or_default() {
        text += &child;
        text += &Box::pin(nodes(registry, &format!("{path}/{child}"))).await;
    }
    text
}
