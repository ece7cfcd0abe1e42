pub(super) mod builder;
pub(super) mod client_config;
pub(super) mod error;
pub(super) mod keys;
pub(super) mod limits;
pub(super) mod overrides;
pub(super) mod profile;
pub(super) mod validate;
