//! The optional password. A browser sends it with any user name, and a program as a bearer token.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::Next,
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use subtle::ConstantTimeEq;
use tokio::{sync::Mutex, time::Instant};

use super::error;

const MAX_BYTES: u64 = 4096;
/// How long the password is used before its file is read again.
const MAX_AGE: Duration = Duration::from_secs(1);
/// A shorter password could be guessed. A longer one needs no delay, by which a stranger could slow the page
/// down.
const STRONG_CHARS: usize = 16;
/// The time between a wrong guess at a short password and the next check, for any client.
const GUESS_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Password(Arc<Mutex<Current>>);

struct Current {
    path: PathBuf,
    text: String,
    read_at: Instant,
    next_check: Instant,
}

impl Password {
    /// Blocks. An error never quotes the file's content.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let now = Instant::now();
        let current =
            Current { path: path.to_owned(), text: read_file(path)?, read_at: now, next_check: now };
        Ok(Self(Arc::new(Mutex::new(current))))
    }

    async fn admits(&self, authorization: &[u8]) -> bool {
        let mut current = self.0.lock().await;
        if current.next_check > Instant::now() {
            tokio::time::sleep_until(current.next_check).await;
        }
        if current.read_at.elapsed() >= MAX_AGE {
            let path = current.path.clone();
            // A file that cannot be read is probably being replaced.
            if let Ok(Ok(text)) = tokio::task::spawn_blocking(move || read_file(&path)).await {
                current.text = text;
            }
            current.read_at = Instant::now();
        }
        let is_admitted = has_password(authorization, &current.text);
        if !is_admitted && current.text.chars().count() < STRONG_CHARS {
            current.next_check = Instant::now() + GUESS_DELAY;
        }
        is_admitted
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > MAX_BYTES {
        return Err(format!("it has more than {MAX_BYTES} bytes"));
    }
    let text = zms_core::text::decode(&bytes).map_err(|error| format!("it is {error}"))?;
    // HTTP cannot carry white space at the ends of a token.
    let password = text.trim();
    if password.is_empty() || password.contains(char::is_control) {
        return Err("it must have one line that is not empty".to_owned());
    }
    Ok(password.to_owned())
}

fn has_password(authorization: &[u8], password: &str) -> bool {
    let matches = |offered: &[u8]| bool::from(offered.ct_eq(password.as_bytes()));
    match split_at(authorization, b' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"bearer") => matches(token.trim_ascii()),
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case(b"basic") => {
            let pair = STANDARD.decode(encoded.trim_ascii()).unwrap_or_default();
            split_at(&pair, b':').is_some_and(|(_user, password)| matches(password))
        }
        _ => false,
    }
}

pub(super) async fn require(
    State(password): State<Option<Password>>,
    request: Request,
    next: Next,
) -> Response {
    let is_admitted = match (password, request.headers().get(header::AUTHORIZATION)) {
        (None, _) => true,
        (Some(password), Some(offered)) => password.admits(offered.as_bytes()).await,
        (Some(_), None) => false,
    };
    if is_admitted {
        return next.run(request).await;
    }
    let mut response = error(StatusCode::UNAUTHORIZED, "the password is missing or wrong");
    let challenge = HeaderValue::from_static(r#"Basic realm="zmsctl", charset="UTF-8""#);
    response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    response
}

fn split_at(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_windows_powershell_has_written_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes: Vec<u8> = "\u{feff}s3crét\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(read_file(file.path()).unwrap(), "s3crét");
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_at_a_short_password_are_slow_and_a_new_password_needs_no_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "short\n").unwrap();
        let password = Password::read(file.path()).unwrap();
        let time_of_guesses = async || {
            let start = Instant::now();
            for _ in 0..10 {
                assert!(!password.admits(b"Bearer guess").await);
            }
            start.elapsed()
        };
        assert!(time_of_guesses().await >= GUESS_DELAY * 9);
        assert!(password.admits(b"Bearer short").await);

        std::fs::write(&file, "sixteen-or-more-characters").unwrap();
        tokio::time::advance(MAX_AGE).await;
        assert!(!password.admits(b"Bearer short").await);
        assert_eq!(time_of_guesses().await, Duration::ZERO);
        assert!(password.admits(b"Bearer sixteen-or-more-characters").await);
    }
}
