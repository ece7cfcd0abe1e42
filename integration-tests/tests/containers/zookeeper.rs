//! Starts three servers with the command, the settings and the probes of the ensemble's manifest.

use std::{
    fs,
    process::{Command, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;
use zms_integration_tests::{
    child::Background,
    cli::Operator,
    documents::project,
    services::{Shared, ZooKeeperVersion, confine_to_loopback},
    wait::await_that,
};

use crate::{items, text, yaml};

const MANIFESTS: &str = "deploy/kubernetes/zookeeper";

/// Each pod has its own network and volumes. Here a server has its own ports and directory instead.
struct Server {
    ordinal: u64,
    container: Value,
    process: Option<Background>,
    directory: TempDir,
}

impl Server {
    fn new(ordinal: u64, container: &Value) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = Self { ordinal, container: container.clone(), process: None, directory };
        let mut settings = fs::read_to_string(project().join(MANIFESTS).join("zoo.cfg")).unwrap();
        for peer in 0..3 {
            let local = format!("127.0.0.1:288{peer}:388{peer}");
            settings = settings.replace(&format!("zk-{peer}.zk:2888:3888"), &local);
        }
        fs::write(server.directory.path().join("zoo.cfg"), server.localize(&settings)).unwrap();
        server
    }

    fn localize(&self, original: &str) -> String {
        let mounts = items(&self.container["volumeMounts"]).iter().map(|it| text(&it["mountPath"]));
        let with_port = original.replace("2181", &format!("218{}", self.ordinal));
        mounts.fold(with_port, |local, mount| local.replace(mount, self.directory.path().to_str().unwrap()))
    }

    fn command(&self, words: &Value) -> Command {
        let jars = ZooKeeperVersion::default().class_path().unwrap();
        let mut words = items(words).iter().map(|word| self.localize(text(word)).replace("lib/*", &jars));
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir(&self.directory).env("HOSTNAME", format!("zk-{}", self.ordinal));
        command
    }

    fn start(&mut self) {
        let mut command = self.command(&self.container["command"]);
        self.process = Some(Background::start(command.stdout(Stdio::null()).stderr(Stdio::null())));
    }

    /// Returns the output of a probe that passes.
    fn probe(&self, name: &str) -> Option<String> {
        let output = self.command(&self.container[name]["exec"]["command"]).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn is_leader(&self) -> bool {
        self.probe("readinessProbe").is_some_and(|mode| mode.contains("leader"))
    }
}

fn await_quorum(servers: &[Server]) {
    await_that("the servers are ready", || {
        servers.iter().any(Server::is_leader) && servers.iter().all(|it| it.probe("readinessProbe").is_some())
    });
}

#[test]
fn the_registry_stays_writable_when_the_leader_of_the_ensemble_stops() {
    confine_to_loopback(&[]);
    let set = &yaml(&format!("{MANIFESTS}/ensemble.yaml"))["spec"];
    let container = &set["template"]["spec"]["containers"][0];
    let mut servers: Vec<_> =
        (0..set["replicas"].as_u64().unwrap()).map(|it| Server::new(it, container)).collect();
    let variables = &yaml("deploy/kubernetes/kustomization.yaml")["configMapGenerator"][0]["literals"];
    let registry = text(&variables[0]).strip_prefix("ZMS_ZK=").unwrap();
    let operator = Operator { registry: registry.replace("zk-", "127.0.0.1:218").replace(".zk:2181", "") };

    servers[0].start();
    await_that("a server without a quorum is alive", || servers[0].probe("livenessProbe").is_some());
    assert_eq!(servers[0].probe("readinessProbe"), None);
    servers[1..].iter_mut().for_each(Server::start);
    await_quorum(&servers);
    operator.run_line(&format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap())).expect(0);

    let mut leader = servers.remove(servers.iter().position(Server::is_leader).unwrap());
    leader.process.take().unwrap().kill();
    await_quorum(&servers);
    let topic = operator.topic_and_group("2");
    operator.run_line(&format!("verify --topic {topic} --group {topic} --count 100")).expect(0);

    leader.start();
    let returned = Operator { registry: format!("127.0.0.1:218{}/prod", leader.ordinal) };
    servers.push(leader);
    await_quorum(&servers);
    returned.run_line(&format!("topic show {topic}")).expect(0);
}
