//! Services at work on one topic, and an operator who moves it.

use std::time::Duration;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Sender, Sent, Trial};
use zms_integration_tests::guarantees::Kept;
use zms_integration_tests::wait::eventually;
use zms_sdk::consumer::Ordering;
use zms_sdk::migration::{
    CoordinatorConfig, MigrationHandle, MigrationOptions, MigrationOutcome, MigrationReport, Migrator, Mode,
};
use zms_sdk::{ClusterName, Subscription, Zms};

/// Handled on a cluster before and after a move, so that each meets running traffic.
const SOME: u64 = 300;
const KEPT: &[Kept] = &[Kept::NoLoss, Kept::AtLeastOnce, Kept::KeyOrder, Kept::NoDuplicates];

/// Four senders in two processes, a group of two members in two more.
pub(crate) struct Running {
    pub(crate) trial: Trial,
    handles: Vec<Zms>,
    senders: Vec<Sender>,
    members: Vec<Subscription>,
}

pub(crate) fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

/// What an operator's program has. Clusters of one broker have no replica that lags behind.
pub(crate) fn moves(deployment: &Deployment) -> Migrator {
    let settings = CoordinatorConfig {
        name: "operator".to_owned(),
        lag: Duration::from_secs(2),
        linger: Duration::from_secs(2),
        rest: Duration::ZERO,
        ..CoordinatorConfig::default()
    };
    Migrator::with(deployment.registry().clone(), settings)
}

impl Running {
    pub(crate) async fn start(deployment: &Deployment) -> Self {
        let trial = Trial::begin(deployment, 8, KEPT).await;
        let (mut handles, mut members, mut senders) = (Vec::new(), Vec::new(), Vec::new());
        for number in 1..=2 {
            let zms = deployment.open(&format!("member-{number}")).await;
            members.push(trial.member_with(&zms, |s| s.workers(4).ordering(Ordering::Key)).await);
            handles.push(zms);
        }
        for process in 1..=2 {
            let zms = deployment.open(&format!("sender-{process}")).await;
            for task in 1..=2 {
                senders.push(trial.sender(&format!("process-{process}-task-{task}"), &zms).await);
            }
            handles.push(zms);
        }
        Self { trial, handles, senders, members }
    }

    /// Moves the topic and its group, and shows how it went.
    pub(crate) async fn go(&self, deployment: &Deployment, (to, mode): (&str, Mode)) -> MigrationReport {
        let moves = moves(deployment);
        let wanted = MigrationOptions::to(cluster(to)).mode(mode);
        let plan = moves.plan(self.trial.topic(), &wanted).await.unwrap();
        assert_eq!(plan.refusals, []);
        let report = told(moves.start(self.trial.topic(), wanted)).await;
        assert_eq!(report.ending, MigrationOutcome::Moved(cluster(to)));
        self.until_handled_on(to).await;
        report
    }

    pub(crate) async fn until_handled_on(&self, cluster: &str) {
        let before = self.trial.handled().on(cluster);
        let handled = || self.trial.handled().on(cluster) > before + SOME;
        eventually(&format!("messages are handled on {cluster}"), handled).await;
    }

    pub(crate) async fn finish(self, what: &str) {
        let mut sent = Vec::new();
        for sender in self.senders {
            sent.push(sender.finish().await);
        }
        self.trial.settled().await;
        let gap = self.trial.handled().longest_gap();
        let stall = sent.iter().map(|sent| sent.longest).max().unwrap_or_default();
        let total: u64 = sent.iter().map(Sent::acknowledged).sum();
        println!(
            "{what}: {total} messages, longest send {stall:?}, longest time without a handler call {gap:?}"
        );
        let failed: Vec<&String> = sent.iter().flat_map(|sent| &sent.failed).collect();
        assert_eq!(failed, Vec::<&String>::new());
        drop(self.members);
        for zms in &self.handles {
            zms.close(CLOSE_TIMEOUT).await.unwrap();
        }
        assert_eq!(self.trial.handled().count(), total);
        self.trial.assert_holds();
    }
}

/// Shows each step of a run.
pub(crate) async fn told(mut run: MigrationHandle) -> MigrationReport {
    let begun = std::time::Instant::now();
    while let Some(progress) = run.changed().await {
        let waits: Vec<String> = progress.waits_for.iter().map(ToString::to_string).collect();
        println!(
            "{:6.2} s  {} {}  {}",
            begun.elapsed().as_secs_f32(),
            progress.phase,
            progress.round,
            waits.join("; ")
        );
    }
    let report = run.end().await.unwrap();
    println!("{report}");
    report
}
