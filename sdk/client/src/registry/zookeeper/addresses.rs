//! Resolves a DNS name that stands for several servers.
//!
//! The client library gives all addresses of a name one timeout, and tries the second only after a TCP error.
//! A first server that is silent, or has lost its quorum, would therefore hide the others.

use std::{collections::BTreeSet, net::ToSocketAddrs, time::Duration};

use futures_util::future::join_all;
use tokio::{task::spawn_blocking, time::timeout};

/// After this time a name is left to the library, so that it does not delay the other servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces each name in a normalized connect string that has several addresses with those addresses.
pub(super) async fn with_each_address(connect: &str) -> String {
    let (servers, chroot) = connect.split_at(connect.find('/').unwrap_or(connect.len()));
    join_all(servers.split(',').map(resolve)).await.join(",") + chroot
}

async fn resolve(server: &str) -> String {
    let name = server.to_owned();
    let lookup = spawn_blocking(move || -> BTreeSet<String> {
        name.to_socket_addrs().into_iter().flatten().map(|address| address.to_string()).collect()
    });
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(addresses)) if addresses.len() > 1 => Vec::from_iter(addresses).join(","),
        _ => server.to_owned(),
    }
}
