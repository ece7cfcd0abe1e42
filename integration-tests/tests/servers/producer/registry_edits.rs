//! A running producer keeps its client when a registry edit is invalid.

use std::net::TcpListener;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::services::Shared;
use zms_integration_tests::wait::eventually;
use zms_sdk::admin::Format;
use zms_sdk::{Message, TopicName};

const CLUSTER: &str = "/zms/cluster/a";

fn entry(bootstrap: &str, properties: &str) -> String {
    format!(r#"{{"schema":1,"bootstrap":"{bootstrap}","properties":{{{properties}}}}}"#)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_cluster_entry_is_reported_and_sends_continue() {
    let deployment = Deployment::shared().await;
    let [(home, a), (_, b)] = deployment.clusters() else { panic!("two clusters are shared") };
    let topic = TopicName::new(Shared::unique("edited")).unwrap();
    tokio::task::block_in_place(|| a.create_topic(topic.as_str(), 1)).unwrap();
    deployment.admin().add_topic(&topic, Format::Json, home, |_| ()).await.unwrap();
    let zms = deployment.open("producer").await;
    let send = || zms.send(topic.as_str(), Message::new("x"));
    let registry = deployment.registry();
    // Bypasses the validation in `Admin`, as ZMS's console does. Empty data deletes the entry.
    let write = async |data: String| {
        let node = registry.read(CLUSTER).await.unwrap();
        match (node, data.is_empty()) {
            (Some(node), true) => registry.delete(CLUSTER, node.version).await.unwrap(),
            (Some(node), false) => {
                registry.set(CLUSTER, data.into(), node.version).await.unwrap();
            }
            (None, _) => registry.create(CLUSTER, data.into()).await.unwrap(),
        }
    };
    send().await.unwrap();

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let sasl = r#""security.protocol":"sasl_plaintext","sasl.mechanism":"PLAIN","sasl.username":"svc""#;
    let login = |password: &str| entry(&a.bootstrap(), &format!(r#"{sasl},"sasl.password":"{password}""#));
    for (case, edit) in [
        ("no broker at the address", entry(&silent.local_addr().unwrap().to_string(), "")),
        ("the address of another cluster", entry(&b.bootstrap(), "")),
        ("a login that the broker refuses", login("${env:CARGO_PKG_NAME}")),
        ("an unreadable secret", login("${env:ZMS_NO_SUCH_PASSWORD}")),
        ("a limit above the send buffer", entry(&a.bootstrap(), r#""message.max.bytes":"99000000""#)),
        ("a damaged entry", "{".to_owned()),
        ("a deleted entry", String::new()),
    ] {
        write(edit).await;
        eventually(case, || !zms.status().troubles.is_empty()).await;
        println!("{case}: {:?}", zms.status().troubles);
        send().await.expect(case);
        assert!(zms.health().is_ready(), "{case}");
        write(entry(&a.bootstrap(), "")).await;
        eventually("the report is withdrawn", || zms.status().troubles.is_empty()).await;
    }
    assert_eq!(zms.status().sends.switches, 0);

    write(entry(&a.bootstrap(), r#""message.max.bytes":"500000""#)).await;
    eventually("a valid edit is applied", || zms.status().sends.switches == 1).await;
    assert_eq!(send().await.unwrap().offset, Some(8));

    let with_id = |id: &str| format!(r#"{{"schema":1,"bootstrap":"{}","clusterId":"{id}"}}"#, a.bootstrap());
    write(with_id(a.id())).await;
    eventually("the cluster id is applied", || zms.status().sends.switches == 2).await;
    write(with_id("mistyped")).await;
    eventually("a wrong cluster id is reported", || !zms.status().troubles.is_empty()).await;
    assert_eq!(send().await.unwrap().offset, Some(9));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
