//! Reads settings from a TOML file and the environment. `zms_sdk::config` has their precedence.

pub mod address;
pub(crate) mod client_properties;
mod error;
mod file;
mod key;
pub(crate) mod secret;
pub(crate) mod secret_policy;
mod source;
pub(crate) mod user_file;

pub use error::{ConfigError, ConfigFault};
pub(crate) use key::{Feature, Key};
pub(crate) use source::ConfigSource;
