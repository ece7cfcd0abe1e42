//! Takes tokens from a file or a command that the process's own configuration names.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::Path,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;
use zms_core::metadata::name::ClusterName;

use super::{SourceError, Token};
use crate::config::{Key, user_file};

const MAX_BYTES: u64 = 64 * 1024;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The lifetime of a token that states none. It also limits how long a replaced file goes unnoticed.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// The section `token` of the configuration. Not `Debug`, because the command may hold a password.
#[derive(Clone, Default)]
pub(crate) enum LocalTokens {
    #[default]
    None,
    File(String),
    Command(String),
}

impl LocalTokens {
    pub(crate) const KEYS: &[Key<Self>] = &[
        Key::text("file", "a path", |_, path| (!path.is_empty()).then(|| Self::File(path.to_owned()))),
        Key::text("command", "a shell command", |_, line| {
            (!line.is_empty()).then(|| Self::Command(line.to_owned()))
        }),
    ];

    pub(super) fn from_environment() -> Self {
        let read = |name| std::env::var(name).ok().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
        let command = read("ZMS_TOKEN_COMMAND").map(Self::Command);
        command.or_else(|| read("ZMS_TOKEN_FILE").map(Self::File)).unwrap_or_default()
    }

    /// Blocks. The error quotes neither the command nor its output.
    pub(crate) fn fetch(&self, cluster: &ClusterName) -> Result<Token, SourceError> {
        let token = match self {
            Self::None => {
                Err("set ZMS_TOKEN_FILE or ZMS_TOKEN_COMMAND, or call KafkaEngine::tokens".to_owned())
            }
            Self::File(pattern) => {
                let path = pattern.replace("{cluster}", cluster.as_str());
                read(Path::new(&path)).map_err(|error| format!("cannot use the token file {path}: {error}"))
            }
            Self::Command(line) => run(line, cluster, COMMAND_TIMEOUT)
                .and_then(|output| parse(&output, SystemTime::now()))
                .map_err(|error| format!("the token command failed: {error}")),
        };
        token.map_err(|reason| format!("cluster {cluster} needs a token: {reason}").into())
    }
}

fn read(path: &Path) -> io::Result<Token> {
    let now = SystemTime::now();
    let token = parse(&user_file::read_text(path, MAX_BYTES)?, now)?;
    Ok(Token { expires: token.expires.min(now + DEFAULT_LIFETIME), ..token })
}

/// Returns the command's stdout. Its stderr is that of this process.
fn run(line: &str, cluster: &ClusterName, timeout: Duration) -> io::Result<String> {
    let mut command = Command::new(if cfg!(windows) { "cmd" } else { "sh" });
    command.args([if cfg!(windows) { "/C" } else { "-c" }, line]).env("ZMS_CLUSTER", cluster.as_str());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let output = await_output(&mut child, timeout);
    // Both calls do nothing for a command that has exited.
    let _ = child.kill().and_then(|()| child.wait());
    output
}

fn await_output(child: &mut Child, timeout: Duration) -> io::Result<String> {
    let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let read = move || {
        let mut output = Vec::new();
        stdout.take(MAX_BYTES + 1).read_to_end(&mut output).map(|_| output)
    };
    let reader = thread::Builder::new().name("zms-token".to_owned()).spawn(read)?;
    let started = Instant::now();
    while !reader.is_finished() || child.try_wait()?.is_none() {
        if started.elapsed() >= timeout {
            return Err(io::Error::other(format!("it did not end within {timeout:?}")));
        }
        thread::sleep(POLL_INTERVAL);
    }
    let output = reader.join().map_err(|_| io::ErrorKind::BrokenPipe)??;
    if output.len() as u64 > MAX_BYTES {
        return Err(io::Error::other(format!("it printed more than {} KiB", MAX_BYTES >> 10)));
    }
    let status = child.wait()?;
    if status.success() { user_file::decode(&output) } else { Err(io::Error::other(status.to_string())) }
}

/// A token with its details. The response of an OAuth token endpoint has this form too.
#[derive(Default, Deserialize)]
struct TokenObject {
    #[serde(alias = "access_token")]
    token: String,
    expires_at_ms: Option<u64>,
    expires_in: Option<u32>,
    #[serde(default)]
    extensions: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
struct Claims {
    sub: Option<String>,
    exp: Option<u64>,
}

fn parse(text: &str, now: SystemTime) -> io::Result<Token> {
    let invalid = || io::Error::other("expected one token, or a JSON object with the key \"token\"");
    let text = text.trim();
    let object = if text.starts_with('{') {
        // serde's error may quote the token.
        serde_json::from_str(text).map_err(|_| invalid())?
    } else {
        TokenObject { token: text.to_owned(), ..TokenObject::default() }
    };
    if object.token.is_empty() || !object.token.chars().all(|char| char.is_ascii_graphic()) {
        return Err(invalid());
    }
    let claims = claims(&object.token).unwrap_or_default();
    let stated = object.expires_at_ms.map(Duration::from_millis).or(claims.exp.map(Duration::from_secs));
    let lifetime = object.expires_in.map_or(DEFAULT_LIFETIME, |seconds| Duration::from_secs(seconds.into()));
    let expires = stated.and_then(|time| UNIX_EPOCH.checked_add(time)).unwrap_or(now + lifetime);
    if expires <= now {
        return Err(io::Error::other("the token has expired"));
    }
    // librdkafka requires a principal, but the broker takes it from the token.
    let principal = claims.sub.unwrap_or_else(|| "zms".to_owned());
    Ok(Token { value: object.token, principal, expires, extensions: object.extensions })
}

fn claims(jwt: &str) -> Option<Claims> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_comes_from_the_object_or_the_token() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let jwt = format!("e30.{}.\r\n", URL_SAFE_NO_PAD.encode(r#"{"exp":500}"#));
        for (text, expected) in [
            ("opaque", 160),
            (&jwt, 500),
            (r#"{"token":"t","expires_at_ms":700000}"#, 700),
            (r#"{"access_token":"t","token_type":"Bearer","expires_in":300}"#, 400),
        ] {
            assert_eq!(parse(text, at(100)).unwrap().expires, at(expected), "{text}");
        }
        for text in ["", "Bearer hunter2", r#"{"token":"t","expires_in":"hunter2"}"#, &jwt] {
            assert!(!parse(text, at(500)).unwrap_err().to_string().contains("hunter2"));
        }
    }

    #[test]
    fn each_cluster_has_its_own_file_which_is_read_again_soon() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a.json"), r#"{"token":"t","expires_in":86400}"#).unwrap();
        let source = LocalTokens::File(format!("{}/{{cluster}}.json", directory.path().display()));
        let fetch = |cluster| source.fetch(&ClusterName::new(cluster).unwrap());
        assert!(fetch("a").unwrap().expires <= SystemTime::now() + DEFAULT_LIFETIME);
        assert!(fetch("b").unwrap_err().to_string().contains("b.json"));
    }

    #[cfg(unix)]
    #[test]
    fn a_command_must_succeed_within_its_limits() {
        let cluster = ClusterName::new("a").unwrap();
        assert_eq!(run("echo $ZMS_CLUSTER", &cluster, COMMAND_TIMEOUT).unwrap(), "a\n");
        let error = |line, timeout| run(line, &cluster, timeout).unwrap_err().to_string();
        assert_eq!(error("echo hunter2; exit 3", COMMAND_TIMEOUT), "exit status: 3");
        assert_eq!(error("yes", COMMAND_TIMEOUT), "it printed more than 64 KiB");
        assert_eq!(error("exec sleep 60", POLL_INTERVAL), "it did not end within 10ms");
    }
}
