//! Readers that start, fall behind or go back after their topic has changed its cluster.

mod campaign;
mod late_readers;
mod stored_offsets;
mod switches;
mod topic;
