//! The cache of group bindings.

use super::*;
use crate::{
    admin::Safety,
    migration::groups::{Binding, Groups},
};

async fn bound(groups: &Groups) -> Vec<(String, String)> {
    let read = groups.read().await.unwrap();
    let of = |(name, binding): (&String, &Binding)| match binding {
        Binding::To(_, topic, _) => (name.clone(), topic[0].to_string()),
        other => (name.clone(), format!("{other:?}")),
    };
    read.iter().map(of).collect()
}

#[tokio::test]
async fn the_cache_follows_changes_across_a_reconnection() {
    let deployment = Deployment::new().await;
    deployment.add("refunds", &[0]).await;
    let own = deployment.registry.connect();
    let groups = Groups::new(own.shared());
    let pair = |group: &str, topic: &str| (group.to_owned(), topic.to_owned());
    assert_eq!(bound(&groups).await, [pair("billing", "orders")]);

    let admin = deployment.admin();
    admin.add_group(&group("audit"), Format::Json, &topic("orders"), |_| ()).await.unwrap();
    let rebind = |meta: &mut crate::admin::GroupMeta| meta.topic = topic("refunds");
    admin.set_group(&group("billing"), Safety::Forced, rebind).await.unwrap();
    assert_eq!(bound(&groups).await, [pair("audit", "orders"), pair("billing", "refunds")]);

    own.disconnect();
    assert!(groups.read().await.is_err());
    admin.remove_group(&group("billing"), Safety::Forced).await.unwrap();
    admin.set_group(&group("audit"), Safety::Forced, rebind).await.unwrap();
    own.reconnect();
    assert_eq!(bound(&groups).await, [pair("audit", "refunds")]);
}
