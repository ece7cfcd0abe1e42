//! Merges the connection errors in a consumer's event queue.
//!
//! An outage queues them faster than the caller takes them, because it pauses after each. They are reported
//! as one, so that a rebalance does not wait behind them.

use crate::{
    engine::{EngineError, FailureKind},
    kafka::ffi::ErrorCode,
};

/// The error to report once no event waits behind it.
#[derive(Default)]
pub(super) struct ErrorBacklog(Option<EngineError>);

impl ErrorBacklog {
    /// Keeps the error of a connection. Returns any other, such as the denial of a topic or a group.
    pub(super) fn push(&mut self, code: ErrorCode, error: EngineError) -> Result<(), EngineError> {
        let is_handshake =
            matches!(code, ErrorCode::AUTHENTICATION | ErrorCode::SSL | ErrorCode::BROKER_TRANSPORT_FAILURE);
        self.0 = match error.kind {
            FailureKind::Denied if is_handshake => Some(error),
            // A broker that rejects the client says more than one that is silent.
            FailureKind::Unreachable => {
                self.0.take().filter(|kept| kept.kind == FailureKind::Denied).or(Some(error))
            }
            _ => return Err(error),
        };
        Ok(())
    }

    pub(super) fn take(&mut self) -> Result<(), EngineError> {
        self.0.take().map_or(Ok(()), Err)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::error::{failure, from_code};

    #[test]
    fn a_failed_login_outranks_an_outage_and_hides_no_other_denial() {
        let mut backlog = ErrorBacklog::default();
        let down = ErrorCode::ALL_BROKERS_DOWN;
        backlog.push(down, from_code(down)).unwrap();
        backlog.push(ErrorCode::AUTHENTICATION, failure(FailureKind::Denied, "wrong password")).unwrap();
        backlog.push(down, from_code(down)).unwrap();
        for denied in [ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ErrorCode::GROUP_AUTHORIZATION_FAILED] {
            assert_eq!(backlog.push(denied, from_code(denied)).unwrap_err().reason, from_code(denied).reason);
        }
        assert_eq!(backlog.take().unwrap_err().reason, "wrong password");
        assert!(backlog.is_empty());
    }
}
