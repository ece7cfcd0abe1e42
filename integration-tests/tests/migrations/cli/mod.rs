//! The commands that migrate, switch and grow topics, on the shared clusters.

mod failure_topics;
mod grow;
mod migration;
mod reports;
mod several_topics;
mod unread;
