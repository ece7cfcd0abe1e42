//! The routing driver against a registry in memory, starting from what goes wrong.

mod adopting;
mod console;
mod leaving;
mod migration;
mod offline;
mod outage;
mod reading;
mod support;
