//! Changes that a running migration must notice, such as new credentials and unreadable entries.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::migration::clusters::Clusters;

#[tokio::test]
async fn a_changed_password_file_replaces_the_client() {
    let deployment = Deployment::new().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "old").unwrap();
    let reference = format!("${{file:{}}}", file.path().display());
    let with_password = |meta: &mut crate::admin::ClusterMeta| {
        meta.properties.insert("sasl.password".to_owned(), reference.clone());
    };
    deployment.admin().set_cluster(&cluster("a"), with_password).await.unwrap();
    let engines = Engines::default()
        .with_migration(zms_core::metadata::BrokerKind::Kafka, Arc::new(deployment.brokers.clone()))
        .allow_secrets(vec![file.path().display().to_string()]);
    let clusters = Clusters::new(deployment.registry.shared(), engines);
    let ask =
        async || clusters.ask(&topic("orders"), vec![BrokerQuery::Ends { cluster: cluster("a") }]).await;
    ask().await;
    ask().await;
    assert_eq!(deployment.brokers.opened(), 1);
    std::fs::write(file.path(), "new").unwrap();
    ask().await;
    assert_eq!(deployment.brokers.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_hides_no_other_migration() {
    let deployment = Deployment::new().await;
    deployment.add("refunds", &[1]).await;
    let broken = "/zms/migration/refunds";
    // Adding the topic may already have created the znode.
    if deployment.registry.read(broken).await.unwrap().is_some() {
        deployment.overwrite(broken, "{").await;
    } else {
        deployment.registry.create(broken, "{".into()).await.unwrap();
    }
    let migrator = deployment.migrator();
    let run = migrator.start(&topic("orders"), to_b());
    // The group has no consumers, so the migration of `orders` does not end.
    eventually_async("both are listed", async || migrator.running().await.unwrap().len() == 2).await;
    let found = migrator.running().await.unwrap();
    let topics: Vec<_> = found.iter().map(|progress| progress.topic.as_str()).collect();
    assert_eq!(topics, ["orders", "refunds"]);
    drop(run);
}

#[tokio::test(start_paused = true)]
async fn a_group_of_several_topics_blocks_only_those_topics() {
    let deployment = Deployment::caught_up().await;
    for name in ["x", "orders2"] {
        deployment.add(name, &[1]).await;
    }
    let entry = "clusterName=a\nbindingTopic=x,y";
    deployment.registry.create("/zms/consumergroup/java", entry.into()).await.unwrap();
    let plan = deployment.migrator().plan(&topic("orders"), &to_b()).await.unwrap();
    assert_eq!(plan.refusals, []);
    let plan = deployment.migrator().plan(&topic("x"), &to_b()).await.unwrap();
    assert!(plan.refusals.iter().any(|refusal| refusal.to_string().contains("java")), "{:?}", plan.refusals);
}

#[tokio::test(start_paused = true)]
async fn start_offsets_of_an_aborted_migration_do_not_stall_the_next() {
    let deployment = Deployment::caught_up().await;
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    let tag = zms_core::consumer::commit_metadata::StartTag::new("m1").ok();
    let fixed = vec![Some(zms_core::migration::Commit { offset: 0, tag }); 2];
    deployment.change("b", |it| drop(it.commits.insert(group("billing"), fixed)));
    let record = r#"{"schema":1,"phase":"idle","history":[{"id":"m1","end":"aborted","at":1}]}"#;
    deployment.overwrite("/zms/migration/orders", record).await;
    let ended = tokio::time::timeout(Duration::from_secs(3600), deployment.start(to_b()).end()).await;
    assert_eq!(ended.expect("the migration ends").unwrap().ending, MigrationOutcome::Moved(cluster("b")));
}

#[tokio::test(start_paused = true)]
async fn a_java_producer_that_registers_during_the_pause_blocks_the_cutover() {
    let deployment = Deployment::caught_up().await;
    let has_registered = Arc::new(AtomicBool::new(false));
    let gate = Arc::clone(&has_registered);
    let _producer = gated_producer(&deployment, "p1", move || gate.load(Ordering::Relaxed));
    let run = deployment.start(to_b());
    deployment.await_fence().await;
    let java = "/zms/topic/orders/java";
    deployment.registry.create(java, bytes::Bytes::new()).await.unwrap();
    has_registered.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(deployment.admin().topic(&topic("orders")).await.unwrap().cluster, cluster("a"));
    deployment.registry.delete(java, 0).await.unwrap();
    assert_eq!(run.end().await.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
}
