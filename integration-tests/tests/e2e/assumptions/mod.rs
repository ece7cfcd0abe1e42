//! What moving a topic takes for granted of Kafka's brokers, each as a test on real ones.

mod config_fence;
mod end_offsets;
mod groups;
mod support;
