//! Runs `ZooKeeper` and two Kafka clusters for local development: `./dev services up|status|down`.

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use clap::{Parser, Subcommand};
use zms_integration_tests::services::local::{self, LocalServices};
use zms_integration_tests::services::{Availability, RocketMqVersion, availability};

const ROCKETMQ_PROFILE: [&str; 2] = ["--profile", "rocketmq"];

/// Runs `ZooKeeper` and the Kafka clusters `a` and `b`, on loopback only, and optionally the `RocketMQ` cluster `r`.
///
/// They run as Java processes, or with docker compose if Java is missing, until `down`.
#[derive(Parser)]
#[command(name = "./dev services")]
struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Start the servers, or restart those that have exited. Prints shell exports: eval "$(./dev services up)"
    Up {
        /// Brokers per cluster. Use 3 to try out the loss of a broker.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
        brokers: u8,
        /// Use docker compose even if Java is installed.
        #[arg(long)]
        docker: bool,
        /// Add the cluster `r`, of the current release or of version 4.1.0, 4.9.7 or 5.3.3. Without docker,
        /// it opens ports on all interfaces.
        #[arg(long, num_args = 0..=1, default_missing_value = "current", value_name = "VERSION")]
        rocketmq: Option<RocketMqVersion>,
    },
    /// Stop the servers and delete their data.
    Down,
    /// Show which servers are running, and their addresses. Exits with 1 unless all are.
    Status,
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Task::Up { brokers, docker, rocketmq } => up(brokers, docker, rocketmq),
        Task::Down => down(),
        Task::Status => return status(),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn up(brokers: u8, docker: bool, rocketmq: Option<RocketMqVersion>) -> Result<(), String> {
    let (mut services, mut state) = match LocalServices::recorded() {
        Some(services) if is_up(&services) => (services, "already running"),
        Some(mut services) => {
            restart(&mut services)?;
            (services, "restarted")
        }
        None if docker || availability() != Availability::Ready => (docker_up(brokers)?, "started"),
        None => {
            eprintln!("starting ZooKeeper and two Kafka clusters (the first time fetches them)…");
            (local::up(brokers.into()).map_err(|error| error.to_string())?, "started")
        }
    };
    if let Some(version) = rocketmq.filter(|_| services.rocketmq.is_none()) {
        add_rocketmq(&mut services, version)?;
        state = "started";
    }
    if services.rocketmq.is_some() && !services.processes.is_empty() {
        eprintln!(
            "warning: RocketMQ opens ports on all network interfaces, without authentication. The tests confine it to a \
             loopback-only network namespace; on an untrusted network, do the same or use --docker"
        );
    }
    eprintln!("{state}; `./dev services down` stops the servers and deletes their data");
    println!("{}", services.exports());
    Ok(())
}

fn add_rocketmq(services: &mut LocalServices, version: RocketMqVersion) -> Result<(), String> {
    if !services.processes.is_empty() {
        eprintln!("starting RocketMQ {version} (the first time fetches it)…");
        return local::add_rocketmq(services, version).map_err(|error| error.to_string());
    }
    if version != RocketMqVersion::default() {
        return Err(format!("docker runs RocketMQ {}: omit the version", RocketMqVersion::default()));
    }
    services.add_rocketmq_in_docker();
    services.record().map_err(|error| error.to_string())?;
    compose_up(services)
}

fn compose_up(services: &LocalServices) -> Result<(), String> {
    let profile = services.rocketmq.as_ref().map_or(&[][..], |_| &ROCKETMQ_PROFILE);
    compose(&[profile, &["up", "--detach", "--wait"]].concat()).map(drop)
}

/// Restarts the servers that have exited, with their data. Only `down` deletes data.
fn restart(services: &mut LocalServices) -> Result<(), String> {
    if services.processes.is_empty() {
        eprintln!("restarting the stopped containers with docker compose…");
        return compose_up(services);
    }
    let exited = services.processes.iter().filter(|process| !process.is_ours());
    let exited = exited.map(|process| process.name.as_str()).collect::<Vec<_>>().join(", ");
    eprintln!("restarting with existing data: {exited}…");
    local::restart_exited(services).map_err(|error| {
        format!(
            "{error}\ncannot restart {exited}; all data is kept. To start from scratch, run `./dev services down`, \
             which deletes it"
        )
    })
}

fn down() -> Result<(), String> {
    let Some(services) = LocalServices::recorded() else {
        eprintln!("nothing was started");
        return Ok(());
    };
    stop(&services)?;
    eprintln!("down");
    Ok(())
}

fn status() -> ExitCode {
    let Some(services) = LocalServices::recorded() else {
        eprintln!("down");
        return ExitCode::FAILURE;
    };
    for process in &services.processes {
        let state = if process.is_ours() { "up" } else { "exited" };
        println!("{:<12} {state:<6} pid {}", process.name, process.pid);
    }
    if services.processes.is_empty() {
        println!("running in docker; see `docker compose ps`");
    } else {
        println!("logs and data: {}", local::directory().display());
    }
    println!("{}", services.exports());
    if is_up(&services) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn is_up(services: &LocalServices) -> bool {
    if services.processes.is_empty() {
        return compose(&["ps", "--status", "running", "-q"]).is_ok_and(|output| !output.trim().is_empty());
    }
    services.processes.iter().all(local::Process::is_ours)
}

fn stop(services: &LocalServices) -> Result<(), String> {
    if services.processes.is_empty() {
        compose(&[ROCKETMQ_PROFILE, ["down", "--volumes"]].concat())?;
    }
    local::down(services).map_err(|error| error.to_string())
}

fn docker_up(brokers: u8) -> Result<LocalServices, String> {
    if !is_docker_running() {
        let missing = match availability() {
            Availability::Missing(tool) => format!("`{tool}` is not on the PATH, and "),
            Availability::Ready => String::new(),
        };
        return Err(format!(
            "{missing}docker is not responding (`docker info`): install Java 25 and Maven, or docker"
        ));
    }
    if brokers > 1 {
        return Err("docker runs one broker per cluster: omit --brokers".into());
    }
    eprintln!("starting ZooKeeper and two Kafka clusters with docker compose…");
    let services = LocalServices::in_docker();
    services.record().map_err(|error| error.to_string())?;
    compose_up(&services)?;
    Ok(services)
}

fn is_docker_running() -> bool {
    let status = Command::new("docker")
        .arg("info")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    status.is_ok_and(|status| status.success())
}

fn compose(arguments: &[&str]) -> Result<String, String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docker-compose.yml");
    let output = Command::new("docker")
        .args(["compose", "--file"])
        .arg(file)
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("docker compose: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("docker compose {} failed ({})", arguments.join(" "), output.status))
    }
}

#[cfg(test)]
mod tests {
    use zms_integration_tests::documents::command_lines;

    use super::*;

    #[test]
    fn documented_commands_parse() {
        let mut lines = command_lines("./dev");
        lines.retain(|line| line.words.get(1).is_some_and(|command| command == "services"));
        assert!(!lines.is_empty());
        for line in lines {
            let words = &line.words[1..];
            Arguments::try_parse_from(words).unwrap_or_else(|error| panic!("{}: {error}", line.place));
        }
    }
}
