//! The client library's errors in the port's terms.

use tracing::debug;
use zookeeper_client::Error;

use crate::registry::{path::parent, port::RegistryError};

/// Translates what a call about `path` answered.
pub(super) fn translate(path: &str, error: Error) -> RegistryError {
    let path = path.to_owned();
    match error {
        Error::NoNode => RegistryError::Missing { path },
        Error::NodeExists => RegistryError::Exists { path },
        Error::BadVersion => RegistryError::Conflict { path },
        Error::NotEmpty => RegistryError::NotEmpty { path },
        Error::NoAuth | Error::AuthFailed | Error::InvalidAcl => RegistryError::Denied { path },
        Error::BadArguments(_) | Error::NoChildrenForEphemerals | Error::QuotaExceeded => {
            RegistryError::Invalid { reason: format!("{path}: {error}") }
        }
        Error::Unimplemented | Error::MarshallingError => RegistryError::Invalid {
            reason: format!(
                "{path}: the server does not support this request ({error}); use ZooKeeper 3.4 to 3.9"
            ),
        },
        Error::ConnectionLoss | Error::SessionExpired | Error::SessionMoved | Error::ClientClosed => {
            unavailable(error.to_string())
        }
        // What a request gets whose connection was given up while it waited; the text is the library's own affair.
        Error::UnexpectedError(text) => {
            debug!(path, text, "request without an answer");
            unavailable(Error::ConnectionLoss.to_string())
        }
        // Answers that only a connection in trouble gives: what became of the request is open.
        other => unavailable(format!("{path}: {other}")),
    }
}

/// When a node to create is "missing", its parent is meant.
pub(super) fn translate_creation(path: &str, error: Error) -> RegistryError {
    let path = if error == Error::NoNode { parent(path).unwrap_or("/") } else { path };
    translate(path, error)
}

pub(super) fn unavailable(reason: impl Into<String>) -> RegistryError {
    RegistryError::Unavailable { reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_request_is_not_an_outage() {
        for error in [Error::Unimplemented, Error::MarshallingError] {
            let error = translate("/n", error);
            assert!(
                matches!(&error, RegistryError::Invalid { reason } if reason.contains("3.4 to 3.9")),
                "{error}"
            );
        }
    }
}
