//! The JSON keys and the safety of the responses of `zmsctl serve`.

mod json_keys;
mod safety;
