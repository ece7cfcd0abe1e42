//! Runs `zmsctl` as an operator does.

use std::{
    ffi::OsStr,
    process::{Command, Stdio},
};

use serde_json::Value;
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk_client::registry::port::Registry;

use crate::{
    child::{Background, Exited, feed},
    programs::zmsctl,
    proxy::Proxy,
    secrets,
    services::{KafkaCluster, Shared},
    wait::block_on,
};

/// Runs `zmsctl` on one registry.
#[derive(Debug)]
pub struct Operator {
    /// The connection string, with a chroot of its own on the shared server.
    pub registry: String,
}

impl Operator {
    /// Uses an empty registry.
    #[allow(clippy::new_without_default, reason = "it may start the shared servers")]
    pub fn new() -> Self {
        let chroot = Shared::unique("zmsctl");
        Self { registry: format!("{}/{chroot}", Shared::get().zookeeper().connect_string()) }
    }

    /// Uses a registry with the shared clusters a and b.
    pub fn with_clusters() -> Self {
        let operator = Self::new();
        for (name, cluster) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
            operator.done(&["cluster", "add", name, "--bootstrap", &cluster.bootstrap()]);
        }
        operator
    }

    /// Registers a cluster that has an authorizer, with the credentials of `user`.
    pub fn add_cluster_as(&self, user: &str, name: &str, cluster: &KafkaCluster) {
        let (bootstrap, user) = (cluster.bootstrap(), format!("sasl.username={user}"));
        let mut add = vec!["cluster", "add", name, "--no-kafka-id", "--bootstrap", &bootstrap];
        let password = "sasl.password=${env:ZMSCTL_TEST_PASSWORD}";
        for property in ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", &user, password] {
            add.extend(["--property", property]);
        }
        self.done(&add);
    }

    /// Creates a topic on cluster a and a group of the same name, and returns the name.
    pub fn topic_and_group(&self, partitions: &str) -> String {
        let name = Shared::unique("orders");
        self.done(&["topic", "create", &name, "--cluster", "a", "--partitions", partitions, "--register"]);
        self.done(&["group", "add", &name, "--topic", &name]);
        name
    }

    /// Returns an operator that reaches the same registry through a proxy.
    pub fn via_proxy(&self) -> (Self, Proxy) {
        let (server, chroot) = self.registry.split_once('/').unwrap();
        let proxy = Proxy::start(server.rsplit_once(':').unwrap().1.parse().unwrap()).unwrap();
        (Self { registry: format!("{}/{chroot}", proxy.address()) }, proxy)
    }

    /// Opens a registry session without credentials.
    pub fn connect(&self) -> ZooKeeper {
        block_on(ZooKeeper::connect(ZooKeeperOptions::new(&self.registry))).unwrap()
    }

    /// Runs `action` in a session of its own.
    pub fn with_registry<T>(&self, action: impl AsyncFnOnce(&ZooKeeper) -> T) -> T {
        let registry = self.connect();
        let result = block_on(action(&registry));
        block_on(registry.close());
        result
    }

    /// Creates znodes without any validation, as another tool would.
    pub fn create_nodes(&self, nodes: &[(&str, &str)]) {
        self.with_registry(async |registry| {
            for (path, data) in nodes {
                registry.create(path, data.to_string().into()).await.unwrap();
            }
        });
    }

    /// Returns a `zmsctl` command without input, whose output is piped.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.program(zmsctl());
        command.args(arguments);
        command
    }

    /// Returns a command for any program, with the operator's environment.
    pub fn program(&self, name: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(name);
        command.env("ZMS_ZK", &self.registry).env("ZMSCTL_TEST_PASSWORD", KafkaCluster::PASSWORD);
        command.envs(secrets::environment());
        // Tests look for sentences, which a line break would split.
        command.env("COLUMNS", "10000");
        let own = ["ZMS_ZK_AUTH", "ZMS_ZK_SASL", "ZMS_ZK_CA", "ZMS_ZK_CERTIFICATE", "ZMS_ZK_KEY"];
        for name in own.into_iter().chain(["ZMS_FORMAT", "ZMS_IP", "RUST_LOG"]) {
            command.env_remove(name);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Returns a shell that runs `script` with `zmsctl` on its path.
    pub fn shell(&self, script: &str) -> Command {
        let commands = zmsctl().parent().unwrap();
        let path = format!("{}:{}", commands.display(), std::env::var("PATH").unwrap());
        let mut shell = self.program("sh");
        shell.args(["-e", "-c", script]).env("PATH", path);
        shell
    }

    /// Runs `script` in a [shell](Self::shell).
    pub fn paste(&self, script: &str) -> Exited {
        Background::start(&mut self.shell(script)).wait()
    }

    /// Starts a command, which is killed if the test fails.
    pub fn background(&self, arguments: &[&str]) -> Background {
        Background::start(&mut self.command(arguments))
    }

    /// Runs a command to its end.
    pub fn run(&self, arguments: &[&str]) -> Exited {
        self.background(arguments).wait()
    }

    /// Runs a command whose arguments are separated by whitespace.
    #[track_caller]
    pub fn run_line(&self, line: &str) -> Exited {
        self.run(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs a command that reads `input`.
    pub fn feed(&self, arguments: &[&str], input: &str) -> Exited {
        feed(&mut self.command(arguments), input)
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub fn done(&self, arguments: &[&str]) -> String {
        let ended = self.run(arguments);
        assert_eq!(ended.code, 0, "{arguments:?}: {ended:?}");
        ended.stdout
    }

    /// Runs a command that must succeed, and parses its stdout.
    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        self.run(arguments).expect(0).json()
    }
}
