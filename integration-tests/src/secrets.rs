//! The lists that let entries use the tests' made-up secrets. Most brokers of the tests have no TLS.

use std::process::Command;

use zms_sdk::ZmsBuilder;

const VARIABLES: [&str; 5] = ["ZMSCTL_TEST_PASSWORD", "KAFKA_*", "ROCKETMQ_SECRET", "KEY", "SECRET"];
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
const LISTS: [&str; 3] = ["ZMS_SECRETS_ALLOW", "ZMS_SECRETS_HOSTS", "ZMS_SECRETS_INSECURE_HOSTS"];

/// Returns the lists as environment variables.
pub fn environment() -> [(&'static str, String); 2] {
    [("ZMS_SECRETS_ALLOW", allowed().join(",")), ("ZMS_SECRETS_INSECURE_HOSTS", HOSTS.join(","))]
}

/// Gives a service the lists.
pub fn allow(builder: ZmsBuilder) -> ZmsBuilder {
    builder.allow_secrets(allowed()).insecure_secret_hosts(HOSTS)
}

/// Makes a program run with the default settings, which allow nothing.
pub fn without_lists(command: &mut Command) -> &mut Command {
    LISTS.iter().fold(command, Command::env_remove)
}

fn allowed() -> Vec<String> {
    let directory = std::env::temp_dir().display().to_string();
    VARIABLES.into_iter().map(str::to_owned).chain([directory]).collect()
}
