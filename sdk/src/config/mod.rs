//! Settings from a TOML file and the environment.
//!
//! What code says wins over the environment, that over the file, and that over the defaults; what the file says of one group
//! wins over what the environment says of all. Each part of the SDK lists its
//! settings as `Key`s beside its options; this module reads them and gathers all that is wrong. A setting `max_block`
//! of the section `producer` is `ZMS_PRODUCER_MAX_BLOCK` in the environment.

pub(crate) mod address;
mod error;
mod file;
mod key;
pub(crate) mod secret;
mod sheet;
pub(crate) mod user_file;

pub use error::{ConfigError, ConfigFault};
pub(crate) use key::{Feature, Key};
pub(crate) use sheet::Sheet;
