//! Edits a cluster's ACLs with Kafka's Java admin client.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use parking_lot::Mutex;

use super::super::install;

/// The ACLs of a cluster that was built with [`authorizer`](super::KafkaBuilder::authorizer).
///
/// An ACL is written as `PERMISSION USER OPERATION RESOURCE-TYPE NAME`, and applies to any host:
/// `allow ops DescribeConfigs topic orders`, `deny * Read group zms-*`, `allow ops Describe cluster kafka-cluster`.
/// A name that ends in `*` is a prefix.
///
/// Every method returns once a broker reports the change, and panics if the request fails.
#[derive(Debug)]
pub struct Acls(Mutex<AdminProcess>);

#[derive(Debug)]
struct AdminProcess {
    child: Child,
    responses: BufReader<ChildStdout>,
}

impl Acls {
    pub(super) fn connect(bootstrap: &str) -> Self {
        let mut child = Command::new("java")
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"])
            .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"])
            .arg(install::java_class_path().expect("the cluster has fetched the jars"))
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("java/KafkaAcls.java"))
            .arg(bootstrap)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Java starts");
        let responses = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Self(Mutex::new(AdminProcess { child, responses }))
    }

    /// Creates an ACL.
    pub fn add(&self, acl: &str) {
        self.request(&format!("add {acl}"));
    }

    /// Deletes an ACL.
    pub fn remove(&self, acl: &str) {
        self.request(&format!("remove {acl}"));
    }

    /// Lists the ACLs that name a topic literally, sorted, each as `deny User:* write`.
    pub fn of_topic(&self, topic: &str) -> Vec<String> {
        self.request(&format!("list {topic}")).split_terminator(',').map(str::to_owned).collect()
    }

    fn request(&self, request: &str) -> String {
        let mut admin = self.0.lock();
        let stdin = admin.child.stdin.as_mut().expect("stdin is piped");
        writeln!(stdin, "{request}").expect("the admin client is running");
        let mut response = String::new();
        admin.responses.read_line(&mut response).expect("the admin client responds");
        response.strip_prefix("ok").unwrap_or_else(|| panic!("{request}: {response}")).trim().to_owned()
    }
}

impl Drop for AdminProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
