//! Migrations on clusters with old brokers, ACLs, replicas and third-party clients.

mod versions;
