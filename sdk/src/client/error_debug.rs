//! Errors that a service's `main` returns, or that `unwrap` ends it with, are printed by their `Debug`: here it is the
//! same sentence as that of `Display`, which says what to do.

use std::fmt;

use crate::{
    client::{CloseError, ConnectError},
    consumer::{NotReady, ShutdownError, SubscribeError},
    producer::SendError,
    routing::ResolveError,
};

macro_rules! debug_as_display {
    ($($error:ty),+ $(,)?) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )+};
}

debug_as_display!(CloseError, ConnectError, NotReady, ResolveError, SendError, ShutdownError, SubscribeError,);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_ends_main_says_what_to_do() {
        let unknown = ResolveError::UnknownGroup { group: "billing".to_owned(), waited: Duration::ZERO };
        let error: Box<dyn std::error::Error> = SubscribeError::from(unknown).into();
        let shown = format!("{error:?}");
        assert!(shown.contains("add it with `zmsctl group add billing --topic <topic>`"), "{shown}");
    }
}
