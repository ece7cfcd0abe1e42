//! Translates the client library's errors into [`RegistryError`].

use tracing::debug;
use zookeeper_client::Error;

use crate::registry::{path::parent, port::RegistryError};

/// Translates the error of a request for `path`.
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
        // The connection was dropped while the request was pending. The text only describes the library's internals.
        Error::UnexpectedError(text) => {
            debug!(path, text, "request got no response");
            unavailable(Error::ConnectionLoss.to_string())
        }
        // The remaining errors indicate a broken connection, so the outcome of the request is unknown.
        other => unavailable(format!("{path}: {other}")),
    }
}

/// Translates the result of a request for which a missing node is not an error.
pub(super) fn translate_optional<T>(
    path: &str,
    result: Result<T, Error>,
) -> Result<Option<T>, RegistryError> {
    match result {
        Err(Error::NoNode) => Ok(None),
        result => result.map(Some).map_err(|error| translate(path, error)),
    }
}

/// Translates the error of a create request, where `NoNode` refers to the parent.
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
