//! Migrations on clusters with old brokers, ACLs, replicas and third-party clients.

mod backlog;
mod documented_acls;
mod fence;
mod history;
pub(crate) mod preflight;
mod preflight_access;
mod recovery;
mod replicas;
pub(crate) mod route;
mod target;
mod verification;
mod versions;
