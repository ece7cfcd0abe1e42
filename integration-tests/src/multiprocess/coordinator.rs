//! Running a move, in a process that can be killed at any moment.

use std::error::Error;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use zms_sdk::migration::{
    CoordinatorConfig, MigrationHandle, MigrationOptions, Migrator, Mode, SafetyOverrides,
};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::{ClusterName, TopicName};

use super::role::{Order, READY, tell};

/// What somebody wants of a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Errand {
    /// A move to this cluster, from its beginning to its end.
    To {
        /// The cluster.
        cluster: String,
        /// What it promises: a [`Mode`] by its name.
        mode: String,
        /// Clients are accepted that take no part in moves.
        legacy: bool,
    },
    /// Whatever move is under way, to its end.
    Resume,
    /// The end of the move that is under way, with the topic where it is.
    Abort,
}

/// Shorter than for people's clusters: brokers here are single, and requests end in milliseconds.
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

impl Errand {
    /// An ordered move to this cluster.
    pub fn ordered(cluster: &str) -> Self {
        Self::to(cluster, &Mode::Ordered)
    }

    /// A move to this cluster.
    pub fn to(cluster: &str, mode: &Mode) -> Self {
        Self::To { cluster: cluster.to_owned(), mode: mode.to_string(), legacy: false }
    }

    /// Does it. Dropping what runs when `end` comes is as good as a kill: the move stays as it is.
    pub(super) async fn run(&self, order: &Order, end: oneshot::Receiver<()>) -> Result<(), Box<dyn Error>> {
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(&order.connect)).await?;
        let moves = Migrator::with(std::sync::Arc::new(registry), settings(&order.name));
        let run = self.begin(&moves, &TopicName::new(&order.topic)?)?;
        tell(READY);
        follow(run, end).await;
        Ok(())
    }

    fn begin(&self, moves: &Migrator, topic: &TopicName) -> Result<MigrationHandle, Box<dyn Error>> {
        Ok(match self {
            Self::To { cluster, mode, legacy } => {
                let mode = [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced]
                    .into_iter()
                    .find(|known| known.to_string() == *mode)
                    .ok_or("no such mode")?;
                let wanted = MigrationOptions::to(ClusterName::new(cluster)?).mode(mode);
                moves.start(topic, if *legacy { wanted.accept_legacy() } else { wanted })
            }
            Self::Resume => moves.resume(topic, SafetyOverrides::default()),
            Self::Abort => moves.abort(topic),
        })
    }
}

async fn follow(run: MigrationHandle, end: oneshot::Receiver<()>) {
    tokio::select! {
        _ = end => {}
        outcome = run.end() => match outcome {
            Ok(report) => tell(&report.to_string()),
            Err(error) => tell(&format!("refused: {error}")),
        },
    }
}
