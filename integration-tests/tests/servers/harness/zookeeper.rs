//! Tests of the harness's `ZooKeeper` server and proxy.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use zms_integration_tests::child::Background;
use zms_integration_tests::proxy::Proxy;
use zms_integration_tests::services::{ZooKeeperServer, process_exists};
use zms_integration_tests::wait::{TIMEOUT, await_that};

/// Set in the child process that a test kills.
const HOST: &str = "ZMS_TEST_HOSTS_A_SERVER";
/// How long to wait for a response that must not arrive.
const SILENCE: Duration = Duration::from_millis(300);

#[test]
fn zookeeper_survives_kill_stop_and_pause_on_the_same_port() {
    let server = ZooKeeperServer::start().unwrap();
    let (port, first) = (server.port(), server.pid().unwrap());
    assert!(ask(port).unwrap().contains("Mode: standalone"));

    server.kill();
    assert_eq!(server.pid(), None);
    assert!(ask(port).is_err());
    server.restart().unwrap();
    assert_eq!(server.port(), port);
    assert_ne!(server.pid(), Some(first));

    server.pause().unwrap();
    assert_eq!(
        ask_within(port, SILENCE).unwrap_err().kind(),
        ErrorKind::WouldBlock,
        "a paused server accepts connections but does not respond"
    );
    server.pause().unwrap();
    server.resume().unwrap();
    await_that("the resumed server responds", || ask(port).is_ok_and(|answer| answer.contains("Mode:")));

    server.stop().unwrap();
    assert!(server.pause().is_err());
    server.restart().unwrap();
    assert!(ask(port).unwrap().contains("Mode:"));

    kill_externally(server.pid().unwrap());
    await_that("the exit is detected", || server.pause().is_err());
    server.restart().unwrap();
    assert!(ask(port).unwrap().contains("Mode:"));

    let pid = server.pid().unwrap();
    drop(server);
    assert!(!process_exists(pid), "dropping the handle ends the process");
}

#[test]
fn servers_die_with_a_killed_test_process() {
    if std::env::var_os(HOST).is_some() {
        return host_a_server();
    }
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", "harness::zookeeper::servers_die_with_a_killed_test_process"]);
    let mut test = Background::start(command.env(HOST, "1").stdout(Stdio::piped()));
    let line = test.stdout_lines().await_containing("pid=");
    let pid = line.strip_prefix("pid=").unwrap().parse().unwrap();
    assert!(process_exists(pid));

    test.kill();
    await_that("the server is gone", || !process_exists(pid));
}

#[test]
fn cut_proxy_refuses_connections_until_it_is_restored_on_the_same_port() {
    let proxy = Proxy::start(echo_server()).unwrap();
    let mut before = connect(&proxy);
    assert_eq!(echo(&mut before), b"ping");
    assert_eq!(proxy.connections(), 1);

    proxy.cut();
    assert!(is_closed(&mut before));
    assert_eq!(TcpStream::connect(proxy.address()).unwrap_err().kind(), ErrorKind::ConnectionRefused);

    proxy.restore().unwrap();
    assert_eq!(echo(&mut connect(&proxy)), b"ping");
}

#[test]
fn a_hanging_proxy_holds_bytes_of_old_and_new_connections_until_restored() {
    let proxy = Proxy::start(echo_server()).unwrap();
    let mut old = connect(&proxy);
    assert_eq!(echo(&mut old), b"ping");

    proxy.hang().unwrap();
    let mut new = connect(&proxy);
    for stream in [&mut old, &mut new] {
        stream.write_all(b"ping").unwrap();
        stream.set_read_timeout(Some(SILENCE)).unwrap();
        assert_eq!(stream.read(&mut [0; 4]).unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    proxy.restore().unwrap();
    for stream in [&mut old, &mut new] {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut answer = [0; 4];
        stream.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"ping");
    }
}

#[test]
fn lost_replies_close_only_the_affected_connections() {
    let proxy = Proxy::start(echo_server()).unwrap();
    let (mut affected, mut unaffected) = (connect(&proxy), connect(&proxy));
    assert_eq!(echo(&mut affected), b"ping");
    assert_eq!(echo(&mut unaffected), b"ping");

    proxy.lose_replies().unwrap();
    affected.write_all(b"ping").unwrap();
    await_that("the reply is discarded", || proxy.has_lost_reply());
    affected.set_read_timeout(Some(SILENCE)).unwrap();
    assert_eq!(affected.read(&mut [0; 4]).unwrap_err().kind(), ErrorKind::WouldBlock);

    proxy.restore().unwrap();
    affected.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert!(is_closed(&mut affected));
    assert_eq!(echo(&mut unaffected), b"ping");
}

#[test]
fn a_proxy_outlives_its_server() {
    let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let proxy = Proxy::start(gone).unwrap();
    assert!(is_closed(&mut connect(&proxy)));
    await_that("its connections are forgotten", || proxy.connections() == 0);
}

/// Runs in the child process.
fn host_a_server() {
    let server = ZooKeeperServer::start().unwrap();
    println!("\npid={}", server.pid().unwrap());
    thread::sleep(TIMEOUT);
}

fn kill_externally(pid: u32) {
    assert!(Command::new("sh").args(["-c", &format!("kill -9 {pid}")]).status().unwrap().success());
}

fn ask(port: u16) -> std::io::Result<String> {
    ask_within(port, TIMEOUT)
}

fn ask_within(port: u16, timeout: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"srvr")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn echo_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    port
}

fn connect(proxy: &Proxy) -> TcpStream {
    let stream = TcpStream::connect(proxy.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn echo(stream: &mut TcpStream) -> Vec<u8> {
    stream.write_all(b"ping").unwrap();
    let mut answer = vec![0; 4];
    stream.read_exact(&mut answer).unwrap();
    answer
}

fn is_closed(stream: &mut TcpStream) -> bool {
    match stream.read(&mut [0; 16]) {
        Ok(read) => read == 0,
        Err(error) => error.kind() == ErrorKind::ConnectionReset,
    }
}
