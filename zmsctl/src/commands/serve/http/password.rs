//! The optional password. A browser sends it with any user name, and a program as a bearer token.

use std::{fs::File, io::Read, path::Path, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::Next,
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use subtle::ConstantTimeEq;

use super::error;

const MAX_BYTES: u64 = 4096;

#[derive(Clone)]
pub(crate) struct Password(Arc<str>);

impl Password {
    /// Blocks. An error never quotes the file's content.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let mut text = String::new();
        let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_string(&mut text));
        if read.map_err(|error| error.to_string())? as u64 > MAX_BYTES {
            return Err(format!("it has more than {MAX_BYTES} bytes"));
        }
        // HTTP cannot carry white space at the ends of a token.
        let password = text.trim_start_matches('\u{feff}').trim();
        if password.is_empty() || password.contains(char::is_control) {
            return Err("it must have one line that is not empty".to_owned());
        }
        Ok(Self(password.into()))
    }

    fn admits(&self, authorization: &[u8]) -> bool {
        let matches = |offered: &[u8]| bool::from(offered.ct_eq(self.0.as_bytes()));
        match split_at(authorization, b' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"bearer") => matches(token.trim_ascii()),
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case(b"basic") => {
                let pair = STANDARD.decode(encoded.trim_ascii()).unwrap_or_default();
                split_at(&pair, b':').is_some_and(|(_user, password)| matches(password))
            }
            _ => false,
        }
    }
}

pub(super) async fn require(
    State(password): State<Option<Password>>,
    request: Request,
    next: Next,
) -> Response {
    let offered = request.headers().get(header::AUTHORIZATION);
    if password.is_none_or(|password| offered.is_some_and(|offered| password.admits(offered.as_bytes()))) {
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
