//! Settings from a TOML file and the environment.
//!
//! In order of precedence, a setting comes from code, the environment, the file, or its default. A group's own section
//! in the file overrides the environment's settings for all groups. The setting `max_block` in the section `producer`
//! is `ZMS_PRODUCER_MAX_BLOCK` in the environment.

#[doc(inline)]
pub use zms_sdk_client::config::{ConfigError, ConfigFault};
