pub(super) mod cache;
pub(super) mod early_flush;
