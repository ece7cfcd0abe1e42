//! Tests of the servers that the harness starts.

mod kafka;
mod zookeeper;
