//! Checks that `zmsctl` stays compatible, deletes no unhandled message and prints no secret. The target
//! `commands` has its other tests.

mod compatibility;
mod escaping;
mod getting_started;
mod losses;
mod output;
mod secrets;
mod secured;
mod serve;
