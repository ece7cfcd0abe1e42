//! Tests of the servers that the harness starts.

mod kafka;
mod slow_clusters;
mod zookeeper;
