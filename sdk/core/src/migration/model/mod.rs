//! Checks the protocol with stateright. The production state machines run against a small model of the
//! registry and two clusters, and every interleaving of each scenario is explored.

mod broadcast;
mod coordinators;
mod copy;
mod deletion;
mod evidence;
mod failover;
mod fences;
mod growth;
mod hand_over;
mod invariants;
mod java;
mod late_java;
mod liveness;
mod manual_switch;
mod members;
mod nodes;
mod outdated_clients;
mod placeholders;
mod plain_producers;
mod producers;
mod readiness;
mod refusals;
mod restore;
mod scenario;
mod seal;
mod shared;
mod state;
mod tests;
mod unknown_writers;
