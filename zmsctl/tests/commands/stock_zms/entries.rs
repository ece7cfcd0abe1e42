//! Entries that Java clients must be able to use.
