//! Migrations on in-process clusters. `coordinator` runs the real coordinator; in the other modules the fixture writes
//! the migration's records step by step.

mod assignment;
mod consumers;
mod coordinator;
mod faults;
mod fixture;
mod handlers;
mod partitioner;
mod producers;
mod standalone;
mod stored_offsets;
mod traffic;
