//! Tests of the servers that the harness starts.

mod slow_clusters;
mod traffic;
mod zookeeper;
