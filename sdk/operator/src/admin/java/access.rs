//! The `ZooKeeper` rights that ZMS needs. Neither its client nor its console has a setting for credentials.

use zms_core::{
    migration::{Check, Risk},
    stats::statistics::is_internal,
};
use zms_sdk_client::registry::port::{RegistryError, Right};

use super::{ACCESS, block_if};
use crate::admin::{Admin, entry_name::EntryName, error::AdminError};

impl Admin {
    /// Extends an entry's ACL so that every client may read it, and create and delete registrations under it.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Registry`], also if this identity may not change the ACL.
    pub async fn allow_java_clients(&self, entry: &EntryName) -> Result<(), AdminError> {
        self.grant(entry, client_rights(entry)).await
    }

    /// Extends an entry's ACL so that every client, and with that ZMS's console, may read and rewrite it.
    ///
    /// # Errors
    /// As for [`allow_java_clients`](Self::allow_java_clients).
    pub async fn allow_console(&self, entry: &EntryName) -> Result<(), AdminError> {
        self.grant(entry, &[Right::Read, Right::Write]).await
    }

    async fn grant(&self, entry: &EntryName, rights: &[Right]) -> Result<(), AdminError> {
        self.store.registry.grant_anonymous(&entry.path(), rights).await.map_err(|error| match error {
            RegistryError::Missing { .. } => {
                AdminError::Missing { what: entry.kind(), name: entry.name().to_owned() }
            }
            other => other.into(),
        })
    }

    pub(super) async fn check_client_access(
        &self,
        entry: &EntryName,
        has_java: bool,
    ) -> Result<Option<Check>, AdminError> {
        let remedy = entry.command("allow-java");
        let rights = match self.store.registry.anonymous_rights(&entry.path()).await {
            Err(RegistryError::Denied { .. }) => {
                return Ok(Some(Check::unknown(ACCESS, "its ACL cannot be read", remedy)));
            }
            other => other?,
        };
        let Some(rights) = rights else { return Ok(None) };
        let missing: Vec<_> =
            client_rights(entry).iter().filter(|right| !rights.granted.contains(right)).collect();
        let action = match missing.iter().find(|right| !rights.conditional.contains(right)) {
            None if missing.is_empty() => return Ok(None),
            None => {
                let detail =
                    "its ACL admits only some addresses or identities, which must include every Java client";
                return Ok(Some(Check::unknown(ACCESS, detail, remedy)));
            }
            Some(Right::Delete) => "delete their registrations, so they stop at the next route change",
            Some(Right::Create) => "register, so they cannot start",
            Some(Right::Read | Right::Write) => "read it",
        };
        let check = Check::warn(ACCESS, format!("its ACL does not let ZMS's Java clients {action}"), remedy);
        // The clients may have an operator's identity from their JVM's configuration.
        let risk = if matches!(entry, EntryName::Group(_)) {
            Risk::StrandedConsumers
        } else {
            Risk::StrandedProducers
        };
        Ok(Some(block_if(has_java, if has_java { check.unless_accepted(risk) } else { check })))
    }

    pub(super) async fn check_console_access(&self, entry: &EntryName) -> Result<Option<Check>, AdminError> {
        let rights = self.store.registry.anonymous_rights(&entry.path()).await?;
        let is_denied = rights
            .is_some_and(|it| !it.granted.contains(&Right::Write) && !it.conditional.contains(&Right::Write));
        Ok(is_denied.then(|| {
            let detail = "its ACL does not let ZMS's console write it; allowing that lets every ZooKeeper client write it";
            Check::warn("console-access", detail, entry.command("allow-java").fixed("--console"))
        }))
    }
}

fn client_rights(entry: &EntryName) -> &'static [Right] {
    // Clients do not register under clusters or ZMS's statistics entries.
    if matches!(entry, EntryName::Cluster(_)) || is_internal(entry.name()) {
        &[Right::Read]
    } else {
        &[Right::Read, Right::Create, Right::Delete]
    }
}
