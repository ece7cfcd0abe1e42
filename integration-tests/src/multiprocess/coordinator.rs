//! Runs a migration's coordinator in a child process, which can be killed at any time.

use std::error::Error;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use zms_sdk::migration::{MigrationHandle, MigrationOptions, Mode, SafetyOverrides};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::{ClusterName, TopicName};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use super::process::{READY, print_line};
use crate::wait::TIMEOUT;

/// The task of a coordinator process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MigrationTask {
    /// Runs a new migration to its end.
    Start {
        /// The target cluster.
        cluster: String,
        /// The name of a [`Mode`].
        mode: String,
        /// Whether to accept clients that do not take part in migrations.
        legacy: bool,
    },
    /// Resumes the running migration.
    Resume,
    /// Aborts the running migration.
    Abort,
}

/// Returns shorter waits than production needs: these clusters have one broker, and requests take milliseconds.
fn settings(name: &str) -> CoordinatorConfig {
    let second = Duration::from_secs(1);
    CoordinatorConfig {
        name: name.to_owned(),
        lag: second,
        linger: second,
        rest: second,
        back_off: second,
        ..CoordinatorConfig::default()
    }
}

impl MigrationTask {
    /// Returns a migration to `cluster` in ordered mode.
    pub fn ordered(cluster: &str) -> Self {
        Self::to(cluster, &Mode::Ordered)
    }

    /// Returns a migration to `cluster` in the given mode.
    pub fn to(cluster: &str, mode: &Mode) -> Self {
        Self::Start { cluster: cluster.to_owned(), mode: mode.to_string(), legacy: false }
    }

    /// Runs the task. When `stop` fires the run is dropped, which like a kill leaves the migration in its current
    /// phase.
    pub(super) async fn run(
        &self,
        connect: &str,
        name: &str,
        topic: &str,
        stop: oneshot::Receiver<()>,
    ) -> Result<(), Box<dyn Error>> {
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(connect)).await?;
        // The checks describe every group of the brokers, which other tests share and keep busy.
        let migrator = Migrator::with(std::sync::Arc::new(registry), settings(name)).waiting(TIMEOUT);
        let run = self.start(&migrator, &TopicName::new(topic)?)?;
        print_line(READY);
        follow(run, stop).await;
        Ok(())
    }

    fn start(&self, migrator: &Migrator, topic: &TopicName) -> Result<MigrationHandle, Box<dyn Error>> {
        Ok(match self {
            Self::Start { cluster, mode, legacy } => {
                let mode = [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced]
                    .into_iter()
                    .find(|known| known.to_string() == *mode)
                    .ok_or("no such mode")?;
                let options = MigrationOptions::to(ClusterName::new(cluster)?).mode(mode);
                migrator.start(topic, if *legacy { options.accept_legacy() } else { options })
            }
            Self::Resume => migrator.resume(topic, SafetyOverrides::default()),
            Self::Abort => migrator.abort(topic),
        })
    }
}

async fn follow(run: MigrationHandle, stop: oneshot::Receiver<()>) {
    tokio::select! {
        _ = stop => {}
        outcome = run.end() => match outcome {
            Ok(report) => print_line(&report.to_string()),
            Err(error) => print_line(&format!("failed: {error}")),
        },
    }
}
