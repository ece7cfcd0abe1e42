//! Confines a process to a network namespace that has only the loopback interface.
//!
//! `RocketMQ` 4 listens on all interfaces whatever its configuration says, and so does the replication port of version 5.

use std::{
    env,
    io::Write as _,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    sync::Once,
};

use super::RocketMqVersion;
use crate::services::java_class_path;

/// Set inside the namespace.
const MARKER: &str = "ZMS_LOOPBACK_ONLY";

/// Restarts this program in a loopback-only network namespace, unless it is in one. If the system offers none, prints a
/// warning and returns.
///
/// The process is replaced, so call this before any other work: in a test binary, at the start of every test.
///
/// # Panics
/// If the jars, which the namespace could not fetch, are unavailable.
pub fn confine_to_loopback(versions: &[RocketMqVersion]) {
    static CONFINED: Once = Once::new();
    CONFINED.call_once(|| {
        if env::var_os(MARKER).is_some() {
            return;
        }
        java_class_path().expect("the jars of Kafka and ZooKeeper");
        for version in versions {
            version.class_path().expect("the jars of RocketMQ");
        }
        // Root needs no user namespace, in which it could not become another user.
        if let Some(flags) = ["-n", "-rn"].into_iter().find(|flags| is_allowed(flags)) {
            let program = env::current_exe().expect("this program's path");
            let error = in_namespace(flags).arg(program).args(env::args_os().skip(1)).env(MARKER, "1").exec();
            panic!("cannot enter a network namespace: {error}");
        }
        // Bypass the test output capture.
        let _ = writeln!(
            std::io::stderr(),
            "warning: `unshare -rn` or `ip` does not work here, so some servers listen on all interfaces"
        );
    });
}

fn is_allowed(flags: &str) -> bool {
    let probe = in_namespace(flags).arg("true").stdin(Stdio::null()).stderr(Stdio::null()).status();
    probe.is_ok_and(|status| status.success())
}

fn in_namespace(flags: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args([flags, "sh", "-c", r#"PATH=$PATH:/sbin:/usr/sbin ip link set lo up && exec "$@""#, "sh"]);
    command
}
