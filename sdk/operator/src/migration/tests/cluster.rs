//! Cluster drains.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_drain_continues_past_a_refused_topic() {
    let deployment = Deployment::caught_up().await;
    for number in 0..20 {
        deployment.add(&format!("t{number}"), &[3]).await;
    }
    deployment.add("wide", &[1, 1]).await;
    deployment.brokers.add(&cluster("b"), &topic("wide"), &[0]);

    let options = DrainOptions::new(to_b()).concurrency(4);
    let ended = deployment.migrator().drain_cluster(&cluster("a"), options).end().await.unwrap();
    assert_eq!(ended.topics.len(), 22);
    for TopicDrain { topic, state } in &ended.topics {
        match state {
            TopicState::Ended(report) => assert_eq!(report.ending, MigrationOutcome::Moved(cluster("b"))),
            TopicState::Failed(MigrationError::Refused(_)) => assert_eq!(topic.as_str(), "wide"),
            other => panic!("{topic}: {other:?}"),
        }
    }
    deployment.assert_on("b", "a").await;
    assert_eq!(deployment.admin().topic(&topic("wide")).await.unwrap().cluster, cluster("a"));
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_drain_predicts_each_topic() {
    let deployment = Deployment::new().await;
    let migrator = deployment.migrator();
    deployment.add("back", &[0]).await;
    for to in ["b", "a"] {
        migrator.start(&topic("back"), MigrationOptions::to(cluster(to))).end().await.unwrap();
    }
    await_phase(&mut migrator.start(&topic("orders"), to_b()), Phase::Drain).await;
    deployment.add("wide", &[1, 1]).await;
    deployment.brokers.add(&cluster("b"), &topic("wide"), &[0]);
    deployment.registry.create("/zms/topic/odd", "{".into()).await.unwrap();

    let checked = migrator.preflight_drain(&cluster("a"), &to_b()).await.unwrap();
    let plans: Vec<_> = checked.into_iter().map(|(plan, _)| plan).collect();
    let names: Vec<_> = plans.iter().map(|plan| plan.topic.as_str()).collect();
    assert_eq!(names, ["back", "odd", "orders", "wide"]);
    let [back, odd, orders, wide] = &plans[..] else { panic!("{plans:?}") };
    assert_eq!(back.survey.refusals, [], "it only has to wait");
    let warnings = &back.survey.warnings;
    assert!(warnings.iter().any(|warning| matches!(warning, Warning::WillRest { .. })), "{back:?}");
    assert!(matches!(odd.survey.refusals[..], [Blocker::Unreadable { .. }]), "{odd:?}");
    assert_eq!(orders.resumes.as_ref().map(|progress| &progress.phase), Some(&Phase::Drain));
    assert!(matches!(wide.survey.refusals[..], [Blocker::FewerPartitions { .. }]), "{wide:?}");

    deployment.billing_catches_up();
    let ended = migrator.drain_cluster(&cluster("a"), DrainOptions::new(to_b())).end().await.unwrap();
    for (plan, TopicDrain { topic, state }) in plans.iter().zip(&ended.topics) {
        assert_eq!(&plan.topic, topic);
        let has_ended = matches!(state, TopicState::Ended(_));
        assert_eq!(plan.survey.refusals.is_empty(), has_ended, "{topic}: {state:?}");
    }
}
