//! Groups without the SDK, through migrations, failovers and retirements.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod cluster_move;
mod estate;
mod expiry;
mod failed_reads;
mod manual;
mod plans;
mod programs;
mod share_groups;
mod states;
