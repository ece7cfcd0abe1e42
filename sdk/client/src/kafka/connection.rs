//! Tells a failed authentication or TLS handshake from an outage.
//!
//! librdkafka reports both as events and keeps reconnecting, while requests and records only time out.

use std::{
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rdkafka::client::ClientContext;

use super::{
    error::{failure, with_details},
    ffi::{self, Client, ClientError, ErrorCode, deadline, remaining},
};
use crate::engine::{EngineError, FailureKind};

/// Time for the client to try the other bootstrap servers after one has rejected it.
const GRACE: Duration = Duration::from_secs(1);
/// How long an error stays relevant. librdkafka repeats an unchanged one every 30 seconds.
const RELEVANT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Remembers why the connections of one client failed.
pub(super) struct ConnectionMonitor {
    has_handshake: bool,
    password_is_padded: bool,
    errors: Mutex<ConnectionErrors>,
}

#[derive(Default)]
struct ConnectionErrors {
    first_rejected: Option<Instant>,
    rejection: Option<(String, Instant)>,
    other: Option<(String, Instant)>,
    /// Why the client itself has ended its latest connection.
    refusal: Option<(String, Instant)>,
}

impl ConnectionMonitor {
    pub(super) fn new(security_protocol: Option<&str>, password: Option<&str>) -> Self {
        Self {
            has_handshake: security_protocol.is_some_and(|it| !it.eq_ignore_ascii_case("plaintext")),
            password_is_padded: password.is_some_and(|it| it.trim() != it),
            errors: Mutex::default(),
        }
    }

    /// Records an error event. Returns the error to report if authentication or the TLS handshake failed.
    pub(super) fn record(&self, error: &ClientError) -> Option<EngineError> {
        let (mut errors, now) = (self.errors.lock(), Instant::now());
        let Some(reason) = self.describe_rejection(error) else {
            if matches!(
                error.code,
                ErrorCode::BROKER_TRANSPORT_FAILURE
                    | ErrorCode::RESOLVE
                    | ErrorCode::AUTHENTICATION
                    | ErrorCode::SSL
            ) {
                errors.other = Some((describe_failure(error), now));
            }
            return None;
        };
        errors.first_rejected.get_or_insert(now);
        errors.rejection = Some((reason.clone(), now));
        Some(failure(FailureKind::Denied, reason))
    }

    /// Records why the client has refused to use a connection, or that it has accepted one.
    pub(super) fn set_refusal(&self, reason: Option<String>) {
        self.errors.lock().refusal = reason.map(|reason| (reason, Instant::now()));
    }

    /// Returns why the client refuses to use its connections, if it does.
    pub(super) fn refusal(&self) -> Option<EngineError> {
        recent(self.errors.lock().refusal.as_ref()).map(|reason| failure(FailureKind::Unreachable, reason))
    }

    /// Returns whether a connection has recently failed, or was ended by the client itself.
    pub(super) fn has_errors(&self) -> bool {
        let errors = self.errors.lock();
        recent(errors.other.as_ref()).or(recent(errors.refusal.as_ref())).is_some()
    }

    /// The reason to fail requests early: a broker rejects the client, and none has ever accepted it.
    pub(super) fn rejection(&self, client: &Client<impl ClientContext>) -> Option<EngineError> {
        self.errors.lock().first_rejected.filter(|first| first.elapsed() >= GRACE)?;
        if ffi::cluster_id(client, Duration::ZERO).is_some() {
            return None;
        }
        recent(self.errors.lock().rejection.as_ref()).map(|reason| failure(FailureKind::Denied, reason))
    }

    /// Waits until a client that uses TLS or SASL has connected once, and returns what is left of `timeout`. `poll` passes
    /// the client's errors to [`Self::record`], unless another thread does.
    pub(super) fn await_handshake(
        &self,
        client: &Client<impl ClientContext>,
        timeout: Duration,
        poll: impl Fn(),
    ) -> Result<Duration, EngineError> {
        let deadline = deadline(timeout);
        while self.has_handshake && ffi::cluster_id(client, Duration::ZERO).is_none() {
            poll();
            if let Some(rejection) = self.rejection(client) {
                return Err(rejection);
            }
            // A broker need not report a cluster id, so the request itself gets the second half of the time.
            if remaining(deadline) <= timeout / 2 && self.errors.lock().rejection.is_none()
                || Instant::now() >= deadline
            {
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(remaining(deadline))
    }

    /// Adds the last connection error to a timeout.
    pub(super) fn explain(&self, error: EngineError) -> EngineError {
        if error.kind != FailureKind::Unreachable {
            return error;
        }
        let errors = self.errors.lock();
        match [&errors.refusal, &errors.rejection, &errors.other]
            .into_iter()
            .find_map(|it| recent(it.as_ref()))
        {
            Some(cause) => failure(error.kind, format!("{error}: {cause}")),
            None => error,
        }
    }

    fn describe_rejection(&self, ClientError { code, text, .. }: &ClientError) -> Option<String> {
        // The same codes report a connection lost during the handshake and a failed token source. Both may pass.
        const TRANSIENT: [&str; 5] =
            ["Local: ", "Disconnected", "unexpected eof", "reset by peer", "Failed to acquire"];
        if TRANSIENT.iter().any(|part| text.contains(part)) {
            return None;
        }
        // With TLS 1.3 a broker's alert about the client certificate arrives after the handshake, as a transport error.
        let is_alert = *code == ErrorCode::BROKER_TRANSPORT_FAILURE
            && text.contains(" alert ")
            && text.contains("certificate");
        if *code == ErrorCode::SSL || is_alert {
            return Some(format!("TLS handshake failed: {text}"));
        }
        let hint =
            if self.password_is_padded { "; sasl.password begins or ends with whitespace" } else { "" };
        (*code == ErrorCode::AUTHENTICATION).then(|| format!("authentication failed: {text}{hint}"))
    }
}

fn describe_failure(ClientError { code, text, .. }: &ClientError) -> String {
    let sentence = match *code {
        ErrorCode::AUTHENTICATION | ErrorCode::SSL => return text.clone(),
        ErrorCode::RESOLVE => "a broker's host name cannot be resolved",
        _ if text.contains("Connection refused") => "the connection was refused",
        _ if text.contains("security.protocol") => {
            "a broker closed the connection, as it does for a wrong security.protocol"
        }
        _ => "the connection failed",
    };
    with_details(sentence, text)
}

fn recent(error: Option<&(String, Instant)>) -> Option<&str> {
    error.filter(|(_, at)| at.elapsed() < RELEVANT).map(|(text, _)| text.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_lost_during_the_handshake_is_an_outage() {
        let monitor = ConnectionMonitor::new(Some("SASL_SSL"), Some("secret"));
        let text = "SASL PLAIN mechanism handshake failed: Local: Broker transport failure";
        assert!(
            monitor
                .record(&ClientError { text: text.to_owned(), ..ErrorCode::AUTHENTICATION.into() })
                .is_none()
        );
        let timeout = monitor.explain(failure(FailureKind::Unreachable, "timed out"));
        assert_eq!(timeout.kind, FailureKind::Unreachable);
        assert!(timeout.reason.ends_with(text), "{timeout}");
    }
}
