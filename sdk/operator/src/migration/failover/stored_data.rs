//! Checks the node of a controller of version 0.1.2.

use std::{fs, sync::Arc, time::Duration};

use serde_json::Value;
use zms_core::migration::failover::FailoverPolicy;
use zms_sdk_client::registry::{MemoryRegistry, port::SharedRegistry};

use super::election::{Candidates, Election};

#[tokio::test]
async fn a_released_controller_node_is_read_and_written_unchanged() {
    let znodes = fs::read_to_string("../core/tests/fixtures/0.1.2/znodes.jsonl").unwrap();
    let node: Value = znodes.lines().find(|line| line.contains("/zms/controller/")).unwrap().parse().unwrap();
    let path = node["path"].as_str().unwrap();
    let released = node["data"].as_str().unwrap().to_owned();
    let registry: SharedRegistry = Arc::new(MemoryRegistry::new());
    registry.create(path, released.clone().into()).await.unwrap();

    let candidates = Candidates::read(&registry).await.unwrap();
    assert!(candidates.has_leader());
    let policy = candidates.leading(FailoverPolicy::default());
    assert_eq!(policy.cool_down, Duration::from_secs(420));

    let mut election = Election::new(Arc::clone(&registry), "next".to_owned(), policy);
    election.update(true).await.unwrap();
    assert_eq!(registry.read("/zms/controller/next").await.unwrap().unwrap().data, released);
}
