//! `Debug` for errors that may end a service.

/// Implements `Debug` by calling `Display`.
///
/// `unwrap` and an error returned from `main` print `Debug`, and it is the `Display` text that names the fix.
macro_rules! debug_as_display {
    ($($error:ty),+) => {$(
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    )+};
}

pub(crate) use debug_as_display;
