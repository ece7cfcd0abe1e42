//! The contract of `Registry`. The same scenarios run in memory and on every `ZooKeeper` release.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use futures_util::{FutureExt, future::join_all};
use zms_integration_tests::services::{ZooKeeperServer, ZooKeeperVersion};
use zms_sdk::{
    registry::{ZooKeeper, ZooKeeperOptions},
    testing::MemoryRegistry,
};
use zms_sdk_client::registry::port::{Op, RegistryError, SessionState, SharedRegistry};

use super::support::Recorder;

/// Two clients of one store, each with its own session.
struct Clients {
    one: SharedRegistry,
    two: SharedRegistry,
    /// Whether a transaction creates its nodes empty first.
    uses_placeholders: bool,
}

fn in_memory() -> Clients {
    let one = MemoryRegistry::new();
    let two = one.connect();
    Clients { one: one.shared(), two: two.shared(), uses_placeholders: false }
}

/// Connects to the release's shared server, under a new chroot.
async fn on_zookeeper(server: &'static OnceLock<ZooKeeperServer>, version: ZooKeeperVersion) -> Clients {
    static CHROOT: AtomicUsize = AtomicUsize::new(0);
    let start = move || {
        server.get_or_init(|| ZooKeeperServer::builder().version(version).start().unwrap()).connect_string()
    };
    let server = tokio::task::spawn_blocking(start).await.unwrap();
    let chroot = CHROOT.fetch_add(1, Ordering::Relaxed);
    let connect = format!("{server}/tests/scenario-{chroot}");
    let client = async || ZooKeeper::connect(ZooKeeperOptions::new(&connect)).await.unwrap();
    Clients {
        one: std::sync::Arc::new(client().await),
        two: std::sync::Arc::new(client().await),
        uses_placeholders: version == ZooKeeperVersion::V3_4,
    }
}

/// One test for each scenario and adapter.
macro_rules! on_both {
    ($($scenario:ident),* $(,)?) => {
        mod memory {
            $(#[tokio::test] async fn $scenario() { super::$scenario(super::in_memory()).await; })*
        }
        on_both!(@zookeeper_3_4, V3_4, $($scenario),*);
        on_both!(@zookeeper_3_5, V3_5, $($scenario),*);
        on_both!(@zookeeper_3_6, V3_6, $(#[ignore = "slow: ./dev test long"] $scenario),*);
        on_both!(@zookeeper_3_7, V3_7, $(#[ignore = "slow: ./dev test long"] $scenario),*);
        on_both!(@zookeeper_3_8, V3_8, $(#[ignore = "slow: ./dev test long"] $scenario),*);
        on_both!(@zookeeper_3_9, V3_9, $($scenario),*);
    };
    (@$module:ident, $version:ident, $($(#[$attribute:meta])? $scenario:ident),*) => {
        mod $module {
            static SERVER: super::OnceLock<super::ZooKeeperServer> = super::OnceLock::new();
            $(#[tokio::test] $(#[$attribute])? async fn $scenario() {
                let version = super::ZooKeeperVersion::$version;
                super::$scenario(super::on_zookeeper(&SERVER, version).await).await;
            })*
        }
    };
}

on_both!(
    versions_restart_and_change_ids_grow,
    a_stale_version_changes_nothing,
    create_makes_parents_and_is_atomic,
    children_are_direct_and_sorted,
    a_multi_is_atomic,
    a_multi_reports_which_write_failed,
    a_multi_reports_its_first_failure_and_creates_nothing,
    a_multi_can_change_a_node_that_it_creates,
    exactly_one_competing_multi_creates_the_nodes,
    only_placeholders_can_be_created_again,
    cancelled_and_racing_watches_keep_the_connection,
    closing_with_armed_watches_ends_the_session,
    a_watch_fires_once_for_each_way_a_node_can_change,
    watches_on_one_path_fire_once_together,
    a_watch_sees_each_creation_and_deletion,
    children_do_not_fire_the_watch_of_their_parent,
    registering_creates_once_and_then_only_changes_data,
    registering_replaces_the_node_of_another_session,
    registering_refuses_a_node_that_is_not_ephemeral,
    unregistering_is_idempotent_and_spares_other_nodes,
    ephemeral_nodes_have_no_children,
    closing_removes_registrations_and_rejects_later_calls,
    dropping_the_client_removes_registrations,
    malformed_requests_are_refused,
);

async fn versions_restart_and_change_ids_grow(clients: Clients) {
    let registry = clients.one;
    registry.create("/n", "a".into()).await.unwrap();
    let created = registry.read("/n").await.unwrap().unwrap();
    assert_eq!((created.version, &created.data[..]), (0, &b"a"[..]));

    assert_eq!(registry.set("/n", "b".into(), 0).await.unwrap(), 1);
    let changed = clients.two.read("/n").await.unwrap().unwrap();
    assert_eq!((changed.version, &changed.data[..]), (1, &b"b"[..]));
    assert!(changed.changed > created.changed);

    registry.delete("/n", 1).await.unwrap();
    assert_eq!(registry.read("/n").await.unwrap(), None);
    registry.create("/n", "c".into()).await.unwrap();
    let again = registry.read("/n").await.unwrap().unwrap();
    assert_eq!(again.version, 0);
    assert!(again.changed > changed.changed, "a recreated node has a later change id");
}

async fn a_stale_version_changes_nothing(clients: Clients) {
    let registry = clients.one;
    registry.create("/n", "a".into()).await.unwrap();
    registry.set("/n", "b".into(), 0).await.unwrap();
    assert_conflict(registry.set("/n", "c".into(), 0).await, "/n");
    assert_conflict(registry.set("/n", "c".into(), 2).await, "/n");
    assert_conflict(registry.delete("/n", 0).await, "/n");
    assert_eq!(&registry.read("/n").await.unwrap().unwrap().data[..], b"b");
    assert_missing(registry.set("/none", "c".into(), 0).await, "/none");
    assert_missing(registry.delete("/none", 0).await, "/none");
}

async fn create_makes_parents_and_is_atomic(clients: Clients) {
    let Clients { one: registry, two: other, .. } = clients;
    let recorder = Recorder::listening_to(&*other);
    other.watch("/a/b/c").await.unwrap();
    registry.create("/a/b/c", "data".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/a/b/c"]);
    let node = other.read("/a/b/c").await.unwrap().unwrap();
    assert_eq!((node.version, &node.data[..]), (0, &b"data"[..]), "no write followed the creation");
    assert!(other.read("/a").await.unwrap().unwrap().data.is_empty());

    assert_exists(registry.create("/a/b/c", "other".into()).await, "/a/b/c");
    assert_exists(registry.create("/a", "other".into()).await, "/a");
    registry.create("/a/empty", "".into()).await.unwrap();
    assert!(other.read("/a/empty").await.unwrap().unwrap().data.is_empty());
}

async fn children_are_direct_and_sorted(clients: Clients) {
    let registry = clients.one;
    for path in ["/top/b", "/top/c/deep", "/top/a", "/topmost/x"] {
        registry.create(path, "".into()).await.unwrap();
    }
    assert_eq!(registry.children("/top").await.unwrap().unwrap(), ["a", "b", "c"]);
    assert_eq!(registry.children("/top/a").await.unwrap().unwrap(), Vec::<String>::new());
    assert_eq!(registry.children("/none").await.unwrap(), None);
    assert_eq!(registry.children("/").await.unwrap().unwrap(), ["top", "topmost"]);
    assert!(registry.read("/").await.unwrap().is_some());
    let is_not_empty = registry.delete("/top/c", 0).await;
    assert!(matches!(is_not_empty, Err(RegistryError::NotEmpty { path }) if path == "/top/c"));
}

async fn a_multi_is_atomic(clients: Clients) {
    let registry = clients.one;
    for path in ["/a", "/b", "/c"] {
        registry.create(path, "0".into()).await.unwrap();
    }
    let ops = |checked| {
        vec![
            Op::Set { path: "/a".into(), data: "1".into(), version: 0 },
            Op::Delete { path: "/b".into(), version: 0 },
            Op::Create { path: "/d".into(), data: "1".into() },
            Op::Create { path: "/d/e".into(), data: "1".into() },
            Op::Check { path: "/c".into(), version: checked },
        ]
    };
    assert_conflict(registry.commit(ops(1)).await, "/c");
    assert_eq!(registry.children("/").await.unwrap().unwrap(), ["a", "b", "c"]);
    assert_eq!(registry.read("/a").await.unwrap().unwrap().version, 0);

    registry.commit(ops(0)).await.unwrap();
    assert_eq!(registry.children("/").await.unwrap().unwrap(), ["a", "c", "d"]);
    let set = registry.read("/a").await.unwrap().unwrap();
    let created = registry.read("/d/e").await.unwrap().unwrap();
    assert_eq!((set.version, created.version), (1, clients.uses_placeholders.into()));
    assert_eq!(set.changed, created.changed, "one transaction is one change");
    registry.commit(Vec::new()).await.unwrap();
}

async fn a_multi_reports_which_write_failed(clients: Clients) {
    let registry = clients.one;
    registry.create("/a/child", "data".into()).await.unwrap();
    let check = || Op::Check { path: "/a".into(), version: 0 };
    let failing = async |op| registry.commit(vec![check(), op, check()]).await;
    assert_missing(failing(Op::Check { path: "/x".into(), version: 0 }).await, "/x");
    assert_missing(failing(Op::Set { path: "/x".into(), data: "".into(), version: 0 }).await, "/x");
    assert_missing(failing(Op::Create { path: "/x/y".into(), data: "".into() }).await, "/x");
    assert_exists(failing(Op::Create { path: "/a/child".into(), data: "".into() }).await, "/a/child");
    assert_conflict(failing(Op::Delete { path: "/a/child".into(), version: 3 }).await, "/a/child");
    let is_not_empty = failing(Op::Delete { path: "/a".into(), version: 0 }).await;
    assert!(matches!(is_not_empty, Err(RegistryError::NotEmpty { path }) if path == "/a"));
}

async fn a_multi_reports_its_first_failure_and_creates_nothing(clients: Clients) {
    let registry = clients.one;
    registry.create("/a", "0".into()).await.unwrap();
    let stale = || Op::Check { path: "/a".into(), version: 7 };
    let failing = async |first, second| registry.commit(vec![create("/new", "1"), first, second]).await;
    assert_conflict(failing(stale(), create("/a", "1")).await, "/a");
    assert_exists(failing(create("/a", "1"), stale()).await, "/a");
    assert_missing(failing(create("/x/y", "1"), stale()).await, "/x");
    assert_invalid(failing(create("/b", "1"), create("c", "1")).await);
    assert_eq!(registry.children("/").await.unwrap().unwrap(), ["a"]);
}

async fn a_multi_can_change_a_node_that_it_creates(clients: Clients) {
    let registry = clients.one;
    registry.create("/a", "0".into()).await.unwrap();
    let set = Op::Set { path: "/b".into(), data: "2".into(), version: 0 };
    let delete = |path: &str| Op::Delete { path: path.into(), version: 0 };
    registry.commit(vec![create("/b", "1"), set, create("/c", "1"), delete("/c")]).await.unwrap();
    assert_eq!(registry.read("/b").await.unwrap().unwrap().data, "2");

    let replaced = registry.commit(vec![delete("/a"), create("/a", "1")]).await;
    if clients.uses_placeholders {
        assert_invalid(replaced);
    } else {
        replaced.unwrap();
    }
    assert_eq!(registry.children("/").await.unwrap().unwrap(), ["a", "b"]);
}

async fn exactly_one_competing_multi_creates_the_nodes(clients: Clients) {
    let Clients { one, two, .. } = clients;
    one.create("/top", "".into()).await.unwrap();
    for round in 0..20 {
        let (a, b) = (format!("/top/a{round}"), format!("/top/b{round}"));
        let results = tokio::join!(
            one.commit(vec![create(&a, "one"), create(&b, "one")]),
            two.commit(vec![create(&b, "two"), create(&a, "two")]),
        );
        let winner = match results {
            (Ok(()), Err(RegistryError::Exists { .. })) => "one",
            (Err(RegistryError::Exists { .. }), Ok(())) => "two",
            results => panic!("{results:?}"),
        };
        for path in [a, b] {
            assert_eq!(one.read(&path).await.unwrap().unwrap().data, winner);
        }
    }
}

async fn only_placeholders_can_be_created_again(clients: Clients) {
    let registry = clients.one;
    registry.create("/emptied", "0".into()).await.unwrap();
    registry.set("/emptied", "".into(), 0).await.unwrap();
    registry.register("/ephemeral", "".into()).await.unwrap();
    registry.commit(vec![create("/single", "0")]).await.unwrap();
    assert_eq!(registry.read("/single").await.unwrap().unwrap().version, 0, "it was never empty");
    for path in ["/emptied", "/ephemeral", "/single"] {
        assert_exists(registry.commit(vec![create(path, "1")]).await, path);
    }

    registry.create("/empty", "".into()).await.unwrap();
    let result = registry.commit(vec![create("/empty", "1")]).await;
    if clients.uses_placeholders {
        result.unwrap();
        assert_eq!(registry.read("/empty").await.unwrap().unwrap().data, "1");
    } else {
        assert_exists(result, "/empty");
    }
}

async fn cancelled_and_racing_watches_keep_the_connection(clients: Clients) {
    let registry = clients.one;
    let before = *registry.session().borrow();
    for round in 0..20 {
        let (cancelled, raced) = (format!("/cancelled{round}"), format!("/raced{round}"));
        registry.create(&cancelled, "0".into()).await.unwrap();
        drop(registry.watch(&cancelled).now_or_never());
        let write = async {
            tokio::task::yield_now().await;
            registry.create(&raced, "0".into()).await.unwrap();
            registry.set(&raced, "1".into(), 0).await.unwrap();
        };
        let (watched, ()) = tokio::join!(join_all([registry.watch(&raced), registry.watch(&raced)]), write);
        assert!(watched.iter().all(Result::is_ok), "{watched:?}");
        registry.set(&cancelled, "1".into(), 0).await.unwrap();
    }
    assert_eq!(*registry.session().borrow(), before);
}

async fn closing_with_armed_watches_ends_the_session(clients: Clients) {
    let Clients { one: registry, two: other, .. } = clients;
    registry.create("/topic", "".into()).await.unwrap();
    registry.register("/topic/me", "".into()).await.unwrap();
    registry.watch("/topic").await.unwrap();
    drop(registry.watch("/missing").now_or_never());
    registry.close().await;
    assert_eq!(other.read("/topic/me").await.unwrap(), None);
}

async fn a_watch_fires_once_for_each_way_a_node_can_change(clients: Clients) {
    let Clients { one: registry, two: operator, .. } = clients;
    let recorder = Recorder::listening_to(&*registry);

    assert_eq!(registry.watch("/n").await.unwrap(), None);
    operator.create("/n", "a".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);

    assert_eq!(&registry.watch("/n").await.unwrap().unwrap().data[..], b"a");
    operator.set("/n", "b".into(), 0).await.unwrap();
    operator.set("/n", "c".into(), 1).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);

    assert_eq!(&registry.watch("/n").await.unwrap().unwrap().data[..], b"c");
    operator.delete("/n", 2).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);

    // A client's own writes fire its watches. A plain read sets no watch.
    registry.watch("/sentinel").await.unwrap();
    registry.read("/n").await.unwrap();
    registry.create("/n", "d".into()).await.unwrap();
    registry.create("/sentinel", "".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/sentinel"]);
}

async fn watches_on_one_path_fire_once_together(clients: Clients) {
    let Clients { one: registry, two: operator, .. } = clients;
    let recorder = Recorder::listening_to(&*registry);
    operator.create("/n", "a".into()).await.unwrap();
    let (first, second) = tokio::join!(registry.watch("/n"), registry.watch("/n"));
    assert_eq!(first.unwrap(), second.unwrap());
    registry.watch("/n").await.unwrap();
    registry.watch("/sentinel").await.unwrap();

    operator.set("/n", "b".into(), 0).await.unwrap();
    operator.create("/sentinel", "".into()).await.unwrap();
    assert_eq!(recorder.take(2).await, ["/n", "/sentinel"]);

    assert_eq!(&registry.watch("/n").await.unwrap().unwrap().data[..], b"b");
    operator.set("/n", "c".into(), 1).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"], "the next read sets the watch again");
}

async fn a_watch_sees_each_creation_and_deletion(clients: Clients) {
    let Clients { one: registry, two: operator, .. } = clients;
    let recorder = Recorder::listening_to(&*registry);
    let mut last = None;
    for cluster in ["a", "b", "c"] {
        assert_eq!(registry.watch("/zms/topic/orders").await.unwrap(), None);
        operator.create("/zms/topic/orders", cluster.into()).await.unwrap();
        assert_eq!(recorder.take(1).await, ["/zms/topic/orders"]);

        let node = registry.watch("/zms/topic/orders").await.unwrap().unwrap();
        assert_eq!((node.version, &node.data[..]), (0, cluster.as_bytes()));
        assert!(last < Some(node.changed));
        last = Some(node.changed);
        operator.delete("/zms/topic/orders", 0).await.unwrap();
        assert_eq!(recorder.take(1).await, ["/zms/topic/orders"]);
    }
}

async fn children_do_not_fire_the_watch_of_their_parent(clients: Clients) {
    let Clients { one: registry, two: operator, .. } = clients;
    let recorder = Recorder::listening_to(&*registry);
    operator.create("/topic", "a".into()).await.unwrap();
    registry.watch("/topic").await.unwrap();
    operator.register("/topic/client", "".into()).await.unwrap();
    operator.unregister("/topic/client").await.unwrap();
    registry.watch("/sentinel").await.unwrap();
    operator.create("/sentinel", "".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/sentinel"]);
}

async fn registering_creates_once_and_then_only_changes_data(clients: Clients) {
    let Clients { one: registry, two: other, .. } = clients;
    registry.create("/topic", "".into()).await.unwrap();
    let epoch = registry.session().borrow().epoch;
    assert_eq!(registry.register("/topic/me", "a".into()).await.unwrap(), epoch);
    let first = other.read("/topic/me").await.unwrap().unwrap();
    assert_eq!(registry.register("/topic/me", "a".into()).await.unwrap(), epoch);
    assert_eq!(other.read("/topic/me").await.unwrap().unwrap(), first, "unchanged data is not written");

    registry.register("/topic/me", "b".into()).await.unwrap();
    let second = other.read("/topic/me").await.unwrap().unwrap();
    assert_eq!((second.version, &second.data[..]), (1, &b"b"[..]), "the node is updated, not recreated");
    assert_missing(registry.register("/none/me", "a".into()).await, "/none");
}

async fn registering_replaces_the_node_of_another_session(clients: Clients) {
    let Clients { one: earlier, two: later, .. } = clients;
    earlier.create("/topic", "".into()).await.unwrap();
    earlier.register("/topic/me", "a".into()).await.unwrap();
    later.register("/topic/me", "a".into()).await.unwrap();
    earlier.close().await;
    let node = later.read("/topic/me").await.unwrap();
    assert_eq!(&node.expect("the later session's node stays").data[..], b"a");
}

async fn registering_refuses_a_node_that_is_not_ephemeral(clients: Clients) {
    let registry = clients.one;
    registry.create("/topic/me", "kept".into()).await.unwrap();
    assert_exists(registry.register("/topic/me", "a".into()).await, "/topic/me");
    assert_eq!(&registry.read("/topic/me").await.unwrap().unwrap().data[..], b"kept");
}

async fn unregistering_is_idempotent_and_spares_other_nodes(clients: Clients) {
    let registry = clients.one;
    registry.create("/topic", "".into()).await.unwrap();
    registry.register("/topic/me", "a".into()).await.unwrap();
    registry.register("/topic/me", "b".into()).await.unwrap();
    registry.unregister("/topic/me").await.unwrap();
    assert_eq!(registry.read("/topic/me").await.unwrap(), None);
    registry.unregister("/topic/me").await.unwrap();
    assert_invalid(registry.unregister("/topic").await);
    assert!(registry.read("/topic").await.unwrap().is_some());
}

async fn ephemeral_nodes_have_no_children(clients: Clients) {
    let registry = clients.one;
    registry.create("/topic", "".into()).await.unwrap();
    registry.register("/topic/me", "".into()).await.unwrap();
    assert_invalid(registry.create("/topic/me/child", "".into()).await);
}

async fn closing_removes_registrations_and_rejects_later_calls(clients: Clients) {
    let Clients { one: registry, two: other, .. } = clients;
    let recorder = Recorder::listening_to(&*other);
    registry.create("/topic", "".into()).await.unwrap();
    registry.register("/topic/me", "".into()).await.unwrap();
    other.watch("/topic/me").await.unwrap();
    registry.close().await;
    registry.close().await;
    assert_eq!(recorder.take(1).await, ["/topic/me"]);
    assert_eq!(other.children("/topic").await.unwrap().unwrap(), Vec::<String>::new());
    assert_eq!(registry.session().borrow().state, SessionState::Closed);
    assert!(matches!(registry.read("/topic").await, Err(RegistryError::Closed)));
    assert!(matches!(registry.register("/topic/me", "".into()).await, Err(RegistryError::Closed)));
}

async fn dropping_the_client_removes_registrations(clients: Clients) {
    let Clients { one: registry, two: other, .. } = clients;
    let recorder = Recorder::listening_to(&*other);
    registry.create("/topic", "".into()).await.unwrap();
    registry.register("/topic/me", "".into()).await.unwrap();
    other.watch("/topic/me").await.unwrap();
    drop(registry);
    assert_eq!(recorder.take(1).await, ["/topic/me"]);
}

async fn malformed_requests_are_refused(clients: Clients) {
    let registry = clients.one;
    for path in ["", "n", "/n/", "//n", "/../n", "/n\0"] {
        assert_invalid(registry.read(path).await);
        assert_invalid(registry.watch(path).await);
        assert_invalid(registry.children(path).await);
        assert_invalid(registry.create(path, "".into()).await);
        assert_invalid(registry.register(path, "".into()).await);
        assert_invalid(registry.commit(vec![Op::Create { path: path.into(), data: "".into() }]).await);
    }
    assert_invalid(registry.create("/big", vec![0; 2 << 20].into()).await);
    registry.create("/n", "".into()).await.unwrap();
    assert_invalid(registry.set("/n", "".into(), -1).await);
    assert_invalid(registry.delete("/n", -1).await);
    assert_invalid(registry.commit(vec![Op::Check { path: "/n".into(), version: -1 }]).await);
    registry.create("/large", vec![7; 1 << 19].into()).await.unwrap();
    assert_eq!(registry.read("/large").await.unwrap().unwrap().data.len(), 1 << 19);
}

fn create(path: &str, data: &'static str) -> Op {
    Op::Create { path: path.into(), data: data.into() }
}

#[track_caller]
fn assert_conflict<T: std::fmt::Debug>(result: Result<T, RegistryError>, expected: &str) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RegistryError::Conflict { path } if path == expected), "{error:?}");
}

#[track_caller]
fn assert_missing<T: std::fmt::Debug>(result: Result<T, RegistryError>, expected: &str) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RegistryError::Missing { path } if path == expected), "{error:?}");
}

#[track_caller]
fn assert_exists<T: std::fmt::Debug>(result: Result<T, RegistryError>, expected: &str) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RegistryError::Exists { path } if path == expected), "{error:?}");
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, RegistryError>) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RegistryError::Invalid { .. }), "{error:?}");
}
