//! Migrations on clusters with old brokers, ACLs, replicas and third-party clients.

mod preflight;
mod preflight_access;
mod versions;
