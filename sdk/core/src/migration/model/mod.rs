//! The protocol in every order of events: the machines of this module, driven through their inputs and outputs against a
//! small modelled world.

mod coordinators;
mod copy;
mod fences;
mod invariants;
mod java;
mod liveness;
mod members;
mod nodes;
mod placeholders;
mod producers;
mod refusals;
mod scenario;
mod shared;
mod state;
mod tests;
