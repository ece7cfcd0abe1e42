//! One DNS name for several `ZooKeeper` servers.

use std::{
    io::copy,
    net::{TcpListener, TcpStream},
    thread,
};

use zms_integration_tests::{cli::Operator, services::Shared};

/// Forwards the first connection of `listener` to the shared server.
fn forward(listener: &TcpListener) {
    let (client, _) = listener.accept().unwrap();
    let server = TcpStream::connect(Shared::get().zookeeper().connect_string()).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| copy(&mut &client, &mut &server));
        scope.spawn(|| copy(&mut &server, &mut &client));
    });
}

#[test]
fn a_silent_first_address_does_not_hide_the_second() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let working = TcpListener::bind(("127.0.0.2", port)).unwrap();
    thread::spawn(move || forward(&working));
    let hosts = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&hosts, "127.0.0.1 ensemble.test\n127.0.0.2 ensemble.test\n").unwrap();

    let operator = Operator::with_clusters();
    let chroot = operator.registry.split_once('/').unwrap().1;
    let script = format!(
        "RESOLV_MULTI=on unshare -rm sh -c 'mount --bind {} /etc/hosts && \
         zmsctl --zk ensemble.test:{port}/{chroot} --wait 30s export'",
        hosts.path().display()
    );
    assert!(operator.paste(&script).expect(0).stdout.contains(&Shared::get().a().bootstrap()));
}
