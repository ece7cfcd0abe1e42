//! Subscriptions on a fake engine, which makes rebalances, failures and migrations happen in a known order.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod assignment;
mod backpressure;
mod barrier;
mod batch;
mod caught_up;
mod control;
mod dead_letter;
mod fake;
mod fixture;
mod handlers;
mod health;
mod inspection;
mod isolation;
mod lifecycle;
mod manual_switch;
mod migration;
mod modes;
mod offset_resets;
mod offsets;
mod ordering;
mod pause;
mod rate_limit;
mod rebalance;
mod release;
mod resize;
mod retry;
mod stored_offsets;
mod stress;
mod turns;
mod warnings;
mod workers;
