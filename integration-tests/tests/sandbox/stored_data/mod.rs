//! The records and registrations that each release has stored. Never regenerate their fixtures.

mod dead_letters;
mod registrations;
mod retries;
