//! The `ZooKeeper` keys of configuration files and environment variables.

use std::time::Duration;

use super::{
    ZooKeeperOptions,
    credentials::{SASL, TLS},
    tls::ZooKeeperTls,
};
use crate::config::Key;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

const LOGIN: &str = "user:password, where the password is literal, ${env:NAME} or ${file:/path}";
const PEM: &str = "the path of a PEM file";

/// The keys are documented on the setters of [`ZooKeeperOptions`].
pub(crate) const KEYS: &[Key<ZooKeeperOptions>] = &[
    Key::text(
        "connect",
        "host:port separated by commas, optionally followed by a chroot",
        |options: ZooKeeperOptions, servers| {
            ZooKeeperOptions::new(servers).checked().ok().map(|_| options.at(servers))
        },
    )
    .variable_named("ZMS_ZK"),
    Key::text("auth", LOGIN, |options: ZooKeeperOptions, text| {
        login(text).map(|(user, password)| options.digest(user, password))
    })
    .variable_named("ZMS_ZK_AUTH")
    .secret(),
    Key::text("sasl", LOGIN, |options: ZooKeeperOptions, text| {
        login(text).map(|(user, password)| options.sasl(user, password))
    })
    .variable_named("ZMS_ZK_SASL")
    .secret()
    .with(SASL),
    Key::text("ca", PEM, |options, path| certificates(options, path, |tls, ca| tls.ca = Some(ca)))
        .variable_named("ZMS_ZK_CA")
        .with(TLS),
    Key::text("certificate", PEM, |options, path| {
        certificates(options, path, |tls, certificate| tls.certificate = Some(certificate))
    })
    .variable_named("ZMS_ZK_CERTIFICATE")
    .with(TLS),
    Key::text("key", PEM, |options, path| certificates(options, path, |tls, key| tls.key = Some(key)))
        .variable_named("ZMS_ZK_KEY")
        .with(TLS),
    Key::time("session_timeout", SECOND..=HOUR, ZooKeeperOptions::session_timeout),
    Key::time("request_timeout", Duration::from_millis(1)..=HOUR, ZooKeeperOptions::request_timeout),
    Key::time("connect_timeout", Duration::from_millis(1)..=HOUR, ZooKeeperOptions::connect_timeout),
];

fn login(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(user, _)| !user.is_empty() && !user.contains('$'))
}

/// Stores a file reference, so that each new connection reads the file again.
fn certificates(
    mut options: ZooKeeperOptions,
    path: &str,
    set: fn(&mut ZooKeeperTls, String),
) -> Option<ZooKeeperOptions> {
    if path.is_empty() {
        return None;
    }
    set(options.credentials.tls.get_or_insert_default(), format!("${{file:{path}}}"));
    Some(options)
}
