//! The stand-in for ZMS's console.

use crate::services::KafkaVersion;

/// Writes entries as ZMS's console does: whole, without a version check, and with only the keys that ZMS knows.
///
/// Every method blocks, and all but [`run`](Self::run) panic if the write fails.
#[derive(Clone, Debug)]
pub struct ZmsConsole {
    connect: String,
}

impl ZmsConsole {
    /// Creates a console for the registry at `connect`.
    pub fn new(connect: &str) -> Self {
        Self { connect: connect.to_owned() }
    }

    /// Creates or replaces a cluster entry.
    pub fn save_cluster(&self, name: &str, bootstrap: &str) {
        let address = format!("bootAddr={bootstrap}");
        self.write("save", &["cluster", name, &address, "brokerType=kafka", "serverIps=127.0.0.1"]);
    }

    /// Creates or replaces a topic entry.
    pub fn save_topic(&self, name: &str, cluster: &str) {
        self.write("save", &["topic", name, &format!("clusterName={cluster}")]);
    }

    /// Creates or replaces a group entry.
    pub fn save_group(&self, name: &str, topic: &str, cluster: &str) {
        let (topic, cluster) = (format!("bindingTopic={topic}"), format!("clusterName={cluster}"));
        let defaults = ["broadcast=false", "consumeFrom=earliest", "suspend=false"];
        self.write("save", &[&["consumergroup", name, &topic, &cluster][..], &defaults].concat());
    }

    /// Reads a topic entry and writes it back with this cluster.
    pub fn move_topic(&self, name: &str, cluster: &str) {
        self.write("edit", &["topic", name, &format!("clusterName={cluster}")]);
    }

    /// Reads a group entry and writes it back with this cluster. Absent values become the text `null`.
    pub fn move_group(&self, name: &str, cluster: &str) {
        self.write("edit", &["consumergroup", name, &format!("clusterName={cluster}")]);
    }

    /// Runs the action `save` or `edit` with the arguments `KIND NAME [KEY=VALUE ...]`.
    ///
    /// # Errors
    /// Returns Java's error output, for example when an ACL forbids the write.
    pub fn run(&self, action: &str, arguments: &[&str]) -> Result<(), String> {
        let mut java = super::command(KafkaVersion::V2_2, "zms.Console");
        let output =
            java.args([action, &self.connect]).args(arguments).output().map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    fn write(&self, action: &str, arguments: &[&str]) {
        self.run(action, arguments)
            .unwrap_or_else(|error| panic!("the console cannot write {arguments:?}: {error}"));
    }
}
