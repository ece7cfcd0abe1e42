//! The failure of one entry among many.

use std::{
    fmt,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use zms_sdk_client::registry::port::RegistryError;
use zms_sdk_operator::admin::AdminError;

use crate::{error::CommandError, exit::Exit};

/// The key under which a row holds its error.
pub(crate) const PROBLEM: &str = "problem";

/// The message and exit code of a [`CommandError`], which several entries can share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) message: String,
    pub(crate) code: Exit,
}

impl Problem {
    pub(crate) fn refused(message: String) -> Self {
        CommandError::Refused(message).into()
    }

    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self.code, Exit::RegistryUnreachable | Exit::ClusterTimeout)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<CommandError> for Problem {
    fn from(error: CommandError) -> Self {
        Self { message: error.to_string(), code: error.code() }
    }
}

impl From<AdminError> for Problem {
    fn from(error: AdminError) -> Self {
        CommandError::from(error).into()
    }
}

impl From<RegistryError> for Problem {
    fn from(error: RegistryError) -> Self {
        AdminError::from(error).into()
    }
}

impl From<Problem> for CommandError {
    fn from(Problem { message, code }: Problem) -> Self {
        Self::WithCode { message, code }
    }
}

/// Fails requests at once after many have timed out, so that an outage does not cost one timeout for each entry.
#[derive(Debug, Default)]
pub(crate) struct CircuitBreaker {
    timeouts: AtomicUsize,
    cause: OnceLock<Problem>,
}

impl CircuitBreaker {
    pub(crate) async fn call<T>(
        &self,
        request: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        if let Some(cause) = self.cause.get() {
            let message = format!("not attempted after repeated timeouts, such as: {cause}");
            return Err(Problem { message, code: cause.code });
        }
        request.await.inspect_err(|problem| {
            if problem.is_timeout() && self.timeouts.fetch_add(1, Ordering::Relaxed) + 1 >= super::CONCURRENCY
            {
                self.cause.get_or_init(|| problem.clone());
            }
        })
    }
}
