//! The commands that migrate and grow topics, on the shared clusters.

mod grow;
mod migration;
mod several_topics;
