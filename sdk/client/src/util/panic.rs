//! Handling of caught panics.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
};

/// Returns the message of a caught panic and drops its payload. If that drop panics too, the second panic is contained.
pub(crate) fn panic_message(panic: Box<dyn Any + Send>) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let message = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    let message = message.to_owned();
    if let Err(again) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
        // Dropping this payload could panic again, so leak it.
        Box::leak(again);
    }
    message
}

#[cfg(test)]
mod tests {
    use std::panic::panic_any;

    use super::*;

    struct PanicsOnDrop;

    impl Drop for PanicsOnDrop {
        fn drop(&mut self) {
            panic_any(Self);
        }
    }

    fn message(panics: impl FnOnce()) -> String {
        panic_message(catch_unwind(AssertUnwindSafe(panics)).unwrap_err())
    }

    #[test]
    fn extracts_the_message_from_any_payload() {
        assert_eq!(message(|| panic!("plain")), "plain");
        assert_eq!(message(|| panic!("number {}", 7)), "number 7");
        assert_eq!(message(|| panic_any(7)), "no message");
    }

    #[test]
    fn a_payload_that_panics_on_drop_is_contained() {
        let panic: Box<dyn Any + Send> = Box::new(PanicsOnDrop);
        assert_eq!(panic_message(panic), "no message");
    }
}
