//! The compatibility and the safety of the responses of `zmsctl serve`.

mod compatibility;
mod safety;
