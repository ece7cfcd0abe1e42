//! Finds out whether the fetches or the handlers limit a consumer.

/// The number of consecutive fetches over which the two are compared.
const WINDOW: usize = 16;
/// Handlers are fast if they leave less than one part in this many of the fetched bytes unhandled. Records
/// arrive in whole fetches, so even fast handlers leave some.
const UNHANDLED_DIVISOR: usize = 4;

/// Compares the growth of the unhandled records with the bytes fetched.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Whether the handlers have kept up with fetches that followed each other without a break.
    pub(super) is_fast: bool,
    window: Option<Window>,
}

#[derive(Debug)]
struct Window {
    unhandled_at_start: usize,
    fetched: usize,
    fetches: usize,
}

impl Pace {
    /// Records a fetch of `bytes`, which `unhandled` includes.
    pub(super) fn observe(&mut self, bytes: usize, unhandled: usize) {
        let Some(window) = &mut self.window else {
            self.window = Some(Window { unhandled_at_start: unhandled, fetched: 0, fetches: 0 });
            return;
        };
        window.fetched += bytes;
        window.fetches += 1;
        if window.fetches == WINDOW {
            let growth = unhandled.saturating_sub(window.unhandled_at_start);
            self.is_fast |= growth < window.fetched / UNHANDLED_DIVISOR;
            self.window = None;
        }
    }

    /// Records a break between fetches, after which even slow handlers would seem to keep up.
    pub(super) fn interrupt(&mut self) {
        self.window = None;
    }
}
