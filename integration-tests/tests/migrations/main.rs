//! Migrations on clusters with old brokers, ACLs, replicas and third-party clients.

mod backlog;
mod documented_acls;
mod fence;
mod history;
mod preflight;
mod preflight_access;
mod recovery;
mod replicas;

mod target;
mod verification;
mod versions;
