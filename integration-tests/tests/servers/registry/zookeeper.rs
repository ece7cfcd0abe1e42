//! The `ZooKeeper` adapter under broken connections, expired sessions and server failures.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use zms_integration_tests::{
    proxy::Proxy,
    services::{ZooKeeperEnsemble, ZooKeeperServer, ZooKeeperVersion},
    wait::{TIMEOUT, eventually, eventually_async, eventually_some, within},
};
use zms_sdk::registry::{NodeAcl, ZooKeeper, ZooKeeperOptions};
use zms_sdk_client::registry::port::{
    ChangeListener, Op, Registry, RegistryError, Session, SessionState, SharedRegistry,
};

use super::support::{Recorder, create_protected, session};

/// A client behind a proxy, and an operator that reaches the server directly.
struct Setup {
    server: ZooKeeperServer,
    proxy: Proxy,
    client: SharedRegistry,
    operator: SharedRegistry,
}

/// Bind every field of the result, since an unbound one is dropped at once.
async fn setup(session_timeout: Duration) -> Setup {
    setup_on(ZooKeeperVersion::default(), session_timeout).await
}

async fn setup_on(version: ZooKeeperVersion, session_timeout: Duration) -> Setup {
    let (server, proxy) = blocking(move || {
        let server = ZooKeeperServer::builder().version(version).start().unwrap();
        let proxy = Proxy::start(server.port()).unwrap();
        (server, proxy)
    })
    .await;
    let options = |address: String| {
        ZooKeeperOptions::new(address)
            .session_timeout(session_timeout)
            .request_timeout(Duration::from_secs(10))
    };
    let client = connect(options(proxy.address())).await;
    let operator = connect(options(server.connect_string()).session_timeout(Duration::from_secs(20))).await;
    Setup { server, proxy, client, operator }
}

const LONG: Duration = Duration::from_secs(20);
/// For sessions that a test lets expire. A stall of a quarter of this time can drop the connection.
const SHORT: Duration = Duration::from_secs(8);

macro_rules! on_oldest_and_newest {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn on_3_4() { super::$scenario(super::ZooKeeperVersion::V3_4).await; }
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn on_3_9() { super::$scenario(super::ZooKeeperVersion::V3_9).await; }
        }
    )*};
}

on_oldest_and_newest!(
    a_change_missed_during_a_reconnect_is_seen_by_reading_again,
    a_registration_survives_a_reconnect_without_a_flap,
    a_new_session_registers_again_after_expiry,
    the_session_survives_a_server_restart,
    cached_reads_follow_every_change_and_cost_no_request,
    protected_nodes_require_the_right_password,
    a_denied_multi_creates_nothing,
    the_server_holds_one_watch_for_a_path_until_the_client_closes,
);

async fn a_change_missed_during_a_reconnect_is_seen_by_reading_again(version: ZooKeeperVersion) {
    let Setup { proxy, client, operator, server: _server } = setup_on(version, LONG).await;
    let recorder = Recorder::listening_to(&*client);
    operator.create("/topic", "a".into()).await.unwrap();
    client.watch("/topic").await.unwrap();
    let before = *client.session().borrow();
    assert_eq!(before, Session { state: SessionState::Connected, epoch: 1, connection: 1 });

    proxy.cut();
    session(&client, |session| session.state == SessionState::Disconnected).await;
    assert_unavailable(client.read("/topic").await);
    operator.set("/topic", "b".into(), 0).await.unwrap();
    proxy.restore().unwrap();

    let after = session(&client, |session| session.state == SessionState::Connected).await;
    assert_eq!(after, Session { state: SessionState::Connected, epoch: 1, connection: 2 });
    assert_eq!(&client.watch("/topic").await.unwrap().unwrap().data[..], b"b");
    operator.set("/topic", "c".into(), 1).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/topic"], "armed by the read after the reconnect, once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_reconnect_is_counted_even_if_unobserved() {
    let Setup { proxy, client, server: _server, operator: _operator } = setup(LONG).await;
    for connection in 2..6 {
        proxy.drop_connections();
        let now = session(&client, |session| session.connection >= connection).await;
        assert_eq!((now.epoch, now.connection), (1, connection));
        client.read("/").await.unwrap();
    }
}

async fn a_registration_survives_a_reconnect_without_a_flap(version: ZooKeeperVersion) {
    let Setup { proxy, client, operator, server: _server } = setup_on(version, LONG).await;
    let recorder = Recorder::listening_to(&*operator);
    operator.create("/topic", "".into()).await.unwrap();
    client.register("/topic/me", "a".into()).await.unwrap();
    let before = operator.watch("/topic/me").await.unwrap();

    for connection in 2..4 {
        proxy.drop_connections();
        session(&client, |session| session.connection >= connection).await;
        assert_eq!(client.register("/topic/me", "a".into()).await.unwrap(), 1);
    }
    assert_eq!(operator.read("/topic/me").await.unwrap(), before);
    operator.watch("/sentinel").await.unwrap();
    operator.create("/sentinel", "".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/sentinel"], "nothing happened to the node");
}

async fn a_new_session_registers_again_after_expiry(version: ZooKeeperVersion) {
    let Setup { proxy, client, operator, server: _server } = setup_on(version, SHORT).await;
    let recorder = Recorder::listening_to(&*operator);
    operator.create("/topic", "".into()).await.unwrap();
    client.register("/topic/me", "a".into()).await.unwrap();
    operator.watch("/topic/me").await.unwrap();

    proxy.cut();
    assert_eq!(recorder.take(1).await, ["/topic/me"], "the servers end the session");
    proxy.restore().unwrap();
    let after = session(&client, |session| session.epoch == 2).await;
    assert_eq!(after, Session { state: SessionState::Connected, epoch: 2, connection: 2 });
    assert_eq!(client.register("/topic/me", "b".into()).await.unwrap(), 2);
    assert_exists_for(&*operator, "/topic/me", 2 * SHORT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ephemeral_node_of_an_expiring_session_is_replaced() {
    let Setup { server, proxy, client: earlier, operator } = setup(SHORT).await;
    operator.create("/topic", "".into()).await.unwrap();
    earlier.register("/topic/me", "a".into()).await.unwrap();
    proxy.cut();

    let later = connect(ZooKeeperOptions::new(server.connect_string())).await;
    later.register("/topic/me", "a".into()).await.unwrap();
    let registered = operator.read("/topic/me").await.unwrap();
    assert_exists_for(&*operator, "/topic/me", 3 * SHORT).await;
    assert_eq!(operator.read("/topic/me").await.unwrap(), registered);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_paused_server_time_out() {
    let Setup { server, client, proxy: _proxy, operator: _operator } = setup(LONG).await;
    client.create("/n", "a".into()).await.unwrap();
    on(&server, |server| server.pause().unwrap()).await;
    let since = Instant::now();
    assert_unavailable(client.read("/n").await);
    assert_unavailable(client.watch("/n").await);
    assert_unavailable(client.set("/n", "b".into(), 0).await);
    assert!(since.elapsed() < TIMEOUT);
    on(&server, |server| server.resume().unwrap()).await;
    let node = eventually_some("the node can be read", async || client.read("/n").await.ok().flatten()).await;
    assert!(node.version <= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_a_lost_response_can_be_read_back() {
    let Setup { proxy, client, operator, server: _server } = setup(LONG).await;
    client.create("/n", "a".into()).await.unwrap();
    proxy.lose_replies().unwrap();
    assert_unavailable(client.set("/n", "b".into(), 0).await);
    assert_eq!(&operator.read("/n").await.unwrap().unwrap().data[..], b"b");
    proxy.restore().unwrap();
    session(&client, |session| session.connection > 1 && session.state == SessionState::Connected).await;
    assert_eq!(client.read("/n").await.unwrap().unwrap().version, 1);
}

async fn cached_reads_follow_every_change_and_cost_no_request(version: ZooKeeperVersion) {
    let Setup { server: _server, client, operator, proxy } = setup_on(version, LONG).await;
    let cached = client.cached().unwrap();
    let read = async |registry: &SharedRegistry| {
        (registry.read("/top/topic/p").await.unwrap(), registry.children("/top/topic").await.unwrap())
    };
    let follows = async || {
        let expected = read(&operator).await;
        eventually_async("the cache has the change", async || read(&cached).await == expected).await;
        eventually_async("a read sends nothing", async || {
            let before = proxy.traffic();
            read(&cached).await == expected && proxy.traffic() == before
        })
        .await;
    };
    operator.create("/top", "".into()).await.unwrap();
    follows().await;
    operator.create("/top/topic/p", "1".into()).await.unwrap();
    follows().await;
    operator.set("/top/topic/p", "2".into(), 0).await.unwrap();
    follows().await;

    proxy.cut();
    session(&client, |session| session.state == SessionState::Disconnected).await;
    assert!(matches!(cached.read("/top/topic/p").await, Err(RegistryError::Unavailable { .. })));
    operator.delete("/top/topic/p", 1).await.unwrap();
    proxy.restore().unwrap();
    session(&client, |session| session.state == SessionState::Connected).await;
    follows().await;
    cached.read("/top/topic").await.unwrap();
    operator.delete("/top/topic", 0).await.unwrap();
    follows().await;
    assert_eq!(client.session().borrow().connection, 2);
}

async fn the_session_survives_a_server_restart(version: ZooKeeperVersion) {
    let Setup { server, client, operator, proxy: _proxy } = setup_on(version, LONG).await;
    operator.create("/topic", "".into()).await.unwrap();
    client.register("/topic/me", "a".into()).await.unwrap();
    on(&server, ZooKeeperServer::kill).await;
    session(&client, |session| session.state == SessionState::Disconnected).await;
    on(&server, |server| server.restart().unwrap()).await;
    let after = session(&client, |session| session.state == SessionState::Connected).await;
    assert_eq!((after.epoch, after.connection), (1, 2));
    assert_eq!(client.read("/topic/me").await.unwrap().unwrap().version, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panicking_listener_costs_a_connection_but_no_event() {
    struct Panicking;
    impl ChangeListener for Panicking {
        fn changed(&self, path: &str) {
            assert_ne!(path, "/poison", "on purpose");
        }
    }
    let Setup { server: _server, proxy: _proxy, client, operator } = setup(LONG).await;
    let panicking = Arc::new(Panicking);
    client.listen(Arc::downgrade(&panicking) as _);
    let recorder = Recorder::listening_to(&*client);
    client.watch("/poison").await.unwrap();
    operator.create("/poison", "".into()).await.unwrap();
    let after = session(&client, |session| session.connection == 2).await;
    assert_eq!(after.epoch, 1);
    client.watch("/n").await.unwrap();
    operator.create("/n", "".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_network_partition_is_detected_and_recovered_from() {
    let Setup { server: _server, proxy, client, operator: _operator } = setup(SHORT).await;
    proxy.hang().unwrap();
    session(&client, |session| session.state == SessionState::Disconnected).await;
    assert_unavailable(client.read("/").await);
    proxy.restore().unwrap();
    session(&client, |session| session.state == SessionState::Connected).await;
    client.read("/").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_paths_are_watched_at_once() {
    let Setup { server, operator, client: _client, proxy: _proxy } = setup(LONG).await;
    // The timeouts of all calls start together, so each must outlast the requests of all the others.
    let options = ZooKeeperOptions::new(server.connect_string()).session_timeout(LONG);
    let client = connect(options.request_timeout(TIMEOUT)).await;
    let recorder = Recorder::listening_to(&*client);
    let paths: Vec<String> = (0..1000).map(|n| format!("/topic-{n:04}")).collect();
    let armed = paths.iter().map(|path| client.watch(path));
    for found in join_all(armed).await {
        assert_eq!(found.unwrap(), None);
    }
    for path in &paths {
        operator.create(path, "".into()).await.unwrap();
    }
    let mut seen = recorder.take(paths.len()).await;
    seen.sort();
    assert_eq!(seen, paths);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_reachable_server_in_the_connect_string_is_enough() {
    let Setup { server, proxy, client: _client, operator: _operator } = setup(LONG).await;
    proxy.cut();
    let servers = format!("no-such-host.invalid:2181,{},{}", proxy.address(), server.connect_string());
    for _ in 0..5 {
        let client = connect(ZooKeeperOptions::new(&servers)).await;
        client.read("/").await.unwrap();
        client.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connecting_to_no_server_times_out_with_the_reason() {
    let proxy = blocking(|| Proxy::start(1).unwrap()).await;
    proxy.cut();
    let servers = format!("{},no-such-host.invalid", proxy.address());
    let options = ZooKeeperOptions::new(servers).connect_timeout(Duration::from_millis(500));
    let since = Instant::now();
    let error = ZooKeeper::connect(options).await.unwrap_err();
    assert!(since.elapsed() < TIMEOUT);
    let text = error.to_string();
    assert!(matches!(error, RegistryError::Unavailable { .. }), "{text}");
    assert!(text.contains(&proxy.address()) && text.contains("500ms"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_started_during_an_outage_connects_later() {
    let Setup { server, proxy: _proxy, client: _client, operator: _operator } = setup(LONG).await;
    on(&server, ZooKeeperServer::kill).await;
    let options = ZooKeeperOptions::new(server.connect_string());
    let client: SharedRegistry = Arc::new(ZooKeeper::start(options).unwrap());
    assert_eq!(*client.session().borrow(), Session::default());
    assert_unavailable(client.read("/").await);
    on(&server, |server| server.restart().unwrap()).await;
    let now = session(&client, |session| session.state == SessionState::Connected).await;
    assert_eq!((now.epoch, now.connection), (1, 1));
    assert!(client.read("/").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_never_connected_closes_at_once() {
    let proxy = blocking(|| Proxy::start(1).unwrap()).await;
    proxy.hang().unwrap();
    let client = ZooKeeper::start(ZooKeeperOptions::new(proxy.address())).unwrap();
    within("the client closes", client.close()).await;
    assert_eq!(client.session().borrow().state, SessionState::Closed);
    assert!(matches!(client.read("/").await, Err(RegistryError::Closed)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_during_a_network_partition_times_out() {
    let Setup { proxy, client, server: _server, operator: _operator } = setup(LONG).await;
    proxy.hang().unwrap();
    within("the client closes", client.close()).await;
    assert_eq!(client.session().borrow().state, SessionState::Closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_chroot_prefixes_every_path() {
    let Setup { server, operator, proxy: _proxy, client: _client } = setup(LONG).await;
    let inside = connect(ZooKeeperOptions::new(format!("{}/prod/eu", server.connect_string()))).await;
    let recorder = Recorder::listening_to(&*inside);
    assert_eq!(inside.read("/n").await.unwrap(), None);
    assert_eq!(inside.watch("/n").await.unwrap(), None);
    inside.create("/n", "a".into()).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);
    assert_eq!(&operator.read("/prod/eu/n").await.unwrap().unwrap().data[..], b"a");

    inside.register("/n/me", "".into()).await.unwrap();
    assert_eq!(operator.children("/prod/eu/n").await.unwrap().unwrap(), ["me"]);
    inside.watch("/n").await.unwrap();
    operator.set("/prod/eu/n", "b".into(), 0).await.unwrap();
    assert_eq!(recorder.take(1).await, ["/n"]);
}

async fn protected_nodes_require_the_right_password(version: ZooKeeperVersion) {
    let Setup { server, operator, proxy, client: _client } = setup_on(version, LONG).await;
    operator.create("/open", "".into()).await.unwrap();
    create_protected(&server.connect_string(), "/secret", "billing", "s3cr3t").await;
    assert!(
        matches!(operator.read("/secret").await, Err(RegistryError::Denied { path }) if path == "/secret")
    );
    assert!(matches!(operator.watch("/secret").await, Err(RegistryError::Denied { .. })));

    let wrong = connect(ZooKeeperOptions::new(proxy.address()).digest("billing", "guess")).await;
    assert!(matches!(wrong.read("/secret").await, Err(RegistryError::Denied { .. })));
    let right = connect(ZooKeeperOptions::new(proxy.address()).digest("billing", "s3cr3t")).await;
    assert!(right.read("/secret").await.unwrap().is_some());
    proxy.drop_connections();
    session(&right, |session| session.connection == 2).await;
    assert!(right.read("/secret").await.unwrap().is_some(), "every connection is authenticated");
    assert!(!format!("{right:?}").contains("s3cr3t"));
}

async fn a_denied_multi_creates_nothing(version: ZooKeeperVersion) {
    let setup = setup_on(version, LONG).await;
    let options = ZooKeeperOptions::new(setup.server.connect_string());
    let may_only_create: NodeAcl = "auth::cdrwa,world:anyone:cr".parse().unwrap();
    let owner = connect(options.digest("ops", "s3cr3t").acl(may_only_create)).await;
    owner.create("/record", "a".into()).await.unwrap();
    let ops = vec![
        Op::Create { path: "/record/child".into(), data: "b".into() },
        Op::Set { path: "/record".into(), data: "b".into(), version: 0 },
    ];
    let denied = setup.client.commit(ops.clone()).await;
    assert!(matches!(&denied, Err(RegistryError::Denied { path }) if path == "/record"), "{denied:?}");
    assert_eq!(owner.read("/record/child").await.unwrap(), None);

    owner.commit(ops).await.unwrap();
    let child = owner.read("/record/child").await.unwrap().unwrap();
    let denied = setup.client.set("/record/child", "c".into(), child.version).await;
    assert!(matches!(denied, Err(RegistryError::Denied { .. })), "{denied:?}");
}

async fn the_server_holds_one_watch_for_a_path_until_the_client_closes(version: ZooKeeperVersion) {
    let setup = setup_on(version, LONG).await;
    for found in join_all((0..300).map(|_| setup.client.watch("/n"))).await {
        assert_eq!(found.unwrap(), None);
    }
    assert_eq!(setup.server.watches().unwrap(), 1);
    setup.client.close().await;
    eventually("the watch is gone", || setup.server.watches().unwrap() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_3_4_leader_is_detected_through_a_newer_follower() {
    use ZooKeeperVersion::{V3_4, V3_5};
    commit_on_mixed_ensemble([V3_5, V3_4, V3_4], |ensemble| ensemble.servers()[0].connect_string()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_3_4_follower_of_a_newer_leader_misses_no_transaction() {
    use ZooKeeperVersion::{V3_4, V3_9};
    commit_on_mixed_ensemble([V3_4, V3_9, V3_9], ZooKeeperEnsemble::connect_string).await;
}

/// Commits through `address` and through the first server, and reads the result from every server.
async fn commit_on_mixed_ensemble(
    versions: [ZooKeeperVersion; 3],
    address: fn(&ZooKeeperEnsemble) -> String,
) {
    let ensemble = blocking(move || ZooKeeperEnsemble::start(versions).unwrap()).await;
    let options = ensemble.servers().iter().map(|server| ZooKeeperOptions::new(server.connect_string()));
    let readers = join_all(options.map(connect)).await;
    let client = connect(ZooKeeperOptions::new(address(&ensemble))).await;
    for (path, writer) in [("/a", &client), ("/b", &readers[0])] {
        let child = format!("{path}/child");
        let ops = [path, &child].map(|path| Op::Create { path: path.into(), data: path.to_owned().into() });
        writer.commit(ops.into()).await.unwrap();
        writer.register("/me", path.into()).await.unwrap();
        for reader in &readers {
            eventually_some("the node has this data", async || {
                reader.read("/me").await.unwrap().filter(|node| node.data == path)
            })
            .await;
            assert_eq!(reader.read(&child).await.unwrap().unwrap().data, child);
        }
        assert_eq!(writer.session().borrow().connection, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_its_leader_answers_a_read_but_not_a_check() {
    let ensemble = blocking(|| ZooKeeperEnsemble::start([ZooKeeperVersion::V3_4; 3]).unwrap()).await;
    let client =
        connect(ZooKeeperOptions::new(ensemble.servers()[0].connect_string()).session_timeout(LONG)).await;
    client.create("/n", "a".into()).await.unwrap();
    let leader = ensemble.leader().unwrap();
    on(leader, |leader| leader.pause().unwrap()).await;
    assert_eq!(client.read("/n").await.unwrap().unwrap().version, 0);
    let mut check = client.commit(vec![Op::Check { path: "/n".into(), version: 0 }]);
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut check).await.is_err());
    on(leader, |leader| leader.resume().unwrap()).await;
    check.await.unwrap();
}

async fn connect(options: ZooKeeperOptions) -> SharedRegistry {
    Arc::new(ZooKeeper::connect(options).await.unwrap())
}

/// Runs a blocking harness call without stalling the clients' tasks.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(call).await.unwrap()
}

async fn on(server: &ZooKeeperServer, act: impl FnOnce(&ZooKeeperServer) + Send + 'static) {
    let server = server.clone();
    blocking(move || act(&server)).await;
}

/// Asserts that the node exists throughout `period`.
async fn assert_exists_for(registry: &dyn Registry, path: &str, period: Duration) {
    let until = Instant::now() + period;
    while Instant::now() < until {
        assert!(registry.read(path).await.unwrap().is_some(), "{path} is gone");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[track_caller]
fn assert_unavailable<T: std::fmt::Debug>(result: Result<T, RegistryError>) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RegistryError::Unavailable { .. }), "{error:?}");
}
