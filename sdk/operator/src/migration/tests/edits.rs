//! Edits of entries during a migration.

use super::*;
use crate::admin::{AdminError, EntryName, Safety, TopicMeta};

const DELAY: Duration = Duration::from_secs(10);

impl Deployment {
    async fn in_zms_format() -> Self {
        let deployment = Self::new().await;
        let clusters = ["a", "b"].map(|name| EntryName::Cluster(cluster(name)));
        for entry in clusters.iter().chain([&EntryName::Topic(topic("orders"))]) {
            deployment.admin().convert(entry, Format::Properties, Safety::Checked).await.unwrap();
        }
        deployment
    }

    async fn resume_to_end(&self) -> Result<MigrationOutcome, MigrationError> {
        self.billing_catches_up();
        Ok(self.resume(SafetyOverrides::default()).end().await?.ending)
    }

    async fn set_linger(&self, linger: &str) -> Result<TopicMeta, AdminError> {
        let change = |meta: &mut TopicMeta| drop(meta.producer.insert("linger".into(), linger.into()));
        self.admin().set_topic(&topic("orders"), Safety::Checked, change).await
    }

    async fn convert_target(&self, format: Format) {
        self.admin().convert(&EntryName::Cluster(cluster("b")), format, Safety::Forced).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_edit_that_would_abort_the_migration_is_refused() {
    let deployment = Deployment::new().await;
    deployment.interrupt_in_prepare(to_b(), DELAY).await;
    deployment.set_linger("5ms").await.unwrap();
    deployment.set_linger("5ms").await.expect("an edit without a change writes nothing");
    let second = deployment.set_linger("6ms").await;
    assert_eq!(deployment.resume_to_end().await.unwrap(), MigrationOutcome::Moved(cluster("b")));
    assert!(matches!(second, Err(AdminError::Moving { .. })), "{second:?}");
}

#[tokio::test(start_paused = true)]
async fn a_target_that_java_can_no_longer_read_blocks_the_cutover() {
    for mode in [Mode::Ordered, Mode::Strict, Mode::Fast] {
        let deployment = Deployment::in_zms_format().await;
        deployment.interrupt_in_prepare(to_b().mode(mode).accept_legacy(), DELAY).await;
        deployment.convert_target(Format::Json).await;
        let refusal = deployment.resume_to_end().await.unwrap_err().to_string();
        assert!(refusal.contains("cannot use cluster b"), "{refusal}");
        assert_eq!(deployment.admin().topic(&topic("orders")).await.unwrap().cluster, cluster("a"));
        deployment.convert_target(Format::Properties).await;
        assert_eq!(deployment.resume_to_end().await.unwrap(), MigrationOutcome::Moved(cluster("b")));
    }
}

#[tokio::test(start_paused = true)]
async fn edits_after_the_cutover_block_nothing() {
    let deployment = Deployment::in_zms_format().await;
    deployment.interrupt_in(Phase::Drain, to_b().accept_legacy(), DELAY).await;
    deployment.set_linger("5ms").await.unwrap();
    deployment.set_linger("6ms").await.unwrap();
    deployment.convert_target(Format::Json).await;
    assert_eq!(deployment.resume_to_end().await.unwrap(), MigrationOutcome::Moved(cluster("b")));
}

#[tokio::test(start_paused = true)]
async fn a_migration_does_not_start_if_its_target_is_removed_after_the_checks() {
    let deployment = Deployment::new().await;
    let slow = FaultyRegistry::dying_after(0, &deployment.registry);
    let run = deployment.migrator_with(Arc::clone(&slow) as _).start(&topic("orders"), to_b());
    slow.died.notified().await;
    deployment.admin().remove_cluster(&cluster("b"), Safety::Checked).await.unwrap();
    slow.revive();
    run.end().await.unwrap_err();
    assert!(deployment.migrator().running().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_stays_if_a_migration_starts_during_its_removal() {
    let deployment = Deployment::new().await;
    let slow = FaultyRegistry::dying_after(0, &deployment.registry);
    let (admin, target) = (Admin::new(Arc::clone(&slow) as _), cluster("b"));
    let start = async {
        slow.died.notified().await;
        deployment.interrupt_in_prepare(to_b(), Duration::from_secs(5)).await;
        slow.revive();
    };
    let (removed, ()) = tokio::join!(admin.remove_cluster(&target, Safety::Forced), start);
    assert!(matches!(removed, Err(AdminError::Moving { .. })), "{removed:?}");
    assert!(deployment.registry.read("/zms/cluster/b").await.unwrap().is_some());
}
