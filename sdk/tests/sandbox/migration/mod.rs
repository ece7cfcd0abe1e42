//! Groups whose topic moves under them, on in-process clusters. The records of the moves are written by hand, as whoever
//! coordinates one writes them.

mod consumers;
mod coordinator;
mod faults;
mod fixture;
mod producers;
mod rebalances;
mod standalone;
mod traffic;
