//! Java clients during a migration.
