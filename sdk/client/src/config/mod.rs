//! Settings from a TOML file and the environment.
//!
//! In order of precedence, a setting comes from code, the environment, the file, or its default. A group's own section
//! in the file overrides the environment's settings for all groups. The setting `max_block` in the section `producer`
//! is `ZMS_PRODUCER_MAX_BLOCK` in the environment.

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
