//! Readers that start, fall behind or go back after their topic has changed its cluster.

mod late_readers;
mod switches;
mod topic;
