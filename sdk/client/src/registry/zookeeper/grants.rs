//! Decides who gets which rights on a node.
//!
//! This is a stored format. The root of a registry with two identities has the data [`SECURED`], and its ACL
//! names them: operators have ADMIN there, and services do not.

use std::sync::Arc;

use futures_util::future::try_join;
use zms_core::metadata::path::{GROUPS, LAYOUTS, LOGS, ROOT, TOPICS, UNLISTED};
use zookeeper_client::{Acl, Acls, AuthId, Client, Error, Permission};

use super::{
    acl::{self, NodeAcl},
    error::translate_optional,
};
use crate::registry::{path::parent, port::RegistryError};

pub(super) const SECURED: &[u8] = b"secured";

/// The rule for the nodes that a connection creates now.
pub(super) enum Grants {
    Fixed(Arc<[Acl]>),
    /// The connection's identity gets all rights, and anyone may read and register.
    OneIdentity {
        /// Whether anyone may change the root, as in a registry that is not secured yet.
        is_root_open: bool,
    },
    TwoIdentities(Identities),
}

/// The parties of a registry with two identities.
#[derive(Debug, Clone, Default)]
pub(super) struct Identities {
    pub(super) operators: Vec<AuthId>,
    pub(super) services: Vec<AuthId>,
    /// Those who may read without credentials: everyone, or some addresses.
    pub(super) readers: Vec<AuthId>,
}

impl Grants {
    /// Reads the root each time, so that a running process notices when the registry is secured.
    pub(super) async fn read(client: &Client, acl: &NodeAcl) -> Result<Self, RegistryError> {
        if let Some(entries) = acl.fixed() {
            return Ok(Self::Fixed(entries));
        }
        let root = match try_join(client.get_data(ROOT), client.get_acl(ROOT)).await {
            // Both identities may read the root, so this connection's rights come from an ACL set by hand.
            Err(Error::NoAuth) => None,
            root => translate_optional(ROOT, root)?,
        };
        Ok(match root {
            Some(((data, _), (acl, _))) if data == SECURED => Self::TwoIdentities(Identities::of_root(&acl)),
            root => {
                let is_open = |entry: &Acl| is_anonymous(entry) && entry.permission().has(Permission::WRITE);
                Self::OneIdentity { is_root_open: root.is_some_and(|(_, (acl, _))| acl.iter().any(is_open)) }
            }
        })
    }

    /// Returns the ACL of a persistent node that will hold `data`.
    pub(super) fn for_node(&self, path: &str, data: &[u8]) -> Vec<Acl> {
        match self {
            Self::Fixed(entries) => entries.to_vec(),
            Self::TwoIdentities(identities) => identities.acl(path, Permission::NONE),
            // A service may create these first, and must not lock out operators who have another identity.
            Self::OneIdentity { is_root_open: true }
                if path == UNLISTED || path.starts_with(LAYOUTS) || path.starts_with(LOGS) =>
            {
                Acls::anyone_all().to_vec()
            }
            // ZMS's Java client stops at a route change if it cannot delete its registration.
            Self::OneIdentity { .. } if path == UNLISTED || is_java_entry(path, data) => {
                guarded(registering())
            }
            Self::OneIdentity { .. } if has_registrations(path) => {
                guarded(Permission::READ | Permission::CREATE)
            }
            Self::OneIdentity { .. } => guarded(Permission::READ),
        }
    }

    /// Returns the ACL of the chroot and its parents, below which another team may add its own registry.
    pub(super) fn for_chroot(&self) -> Vec<Acl> {
        match self {
            Self::Fixed(entries) => entries.to_vec(),
            _ => guarded(Permission::READ | Permission::CREATE),
        }
    }
}

impl Identities {
    fn of_root(acl: &[Acl]) -> Self {
        let mut identities = Self::default();
        for entry in acl {
            let party = match entry {
                _ if is_anonymous(entry) => &mut identities.readers,
                _ if entry.permission().has(Permission::ADMIN) => &mut identities.operators,
                _ => &mut identities.services,
            };
            party.push(entry.auth_id().clone());
        }
        identities
    }

    /// Returns the ACL of a node on which services also have the rights `extra`.
    pub(super) fn acl(&self, path: &str, extra: Permission) -> Vec<Acl> {
        let of_services = extra | if has_registrations(path) { registering() } else { Permission::READ };
        let parties = [
            (&self.operators, Permission::ALL),
            (&self.services, of_services),
            (&self.readers, Permission::READ),
        ];
        parties
            .into_iter()
            .flat_map(|(ids, rights)| ids.iter().map(move |id| Acl::new(rights, id.clone())))
            .collect()
    }
}

/// Returns an ACL with all rights for the connection's identities, and these for everyone else.
pub(super) fn guarded(others: Permission) -> Vec<Acl> {
    vec![Acl::new(Permission::ALL, AuthId::authed()), Acl::new(others, AuthId::anyone())]
}

pub(super) fn registering() -> Permission {
    Permission::READ | Permission::CREATE | Permission::DELETE
}

/// Returns whether an ACL entry applies to clients without credentials.
pub(super) fn is_anonymous(entry: &Acl) -> bool {
    matches!(entry.scheme(), "world" | "ip")
}

/// Returns whether clients register below a node.
pub(super) fn has_registrations(path: &str) -> bool {
    path == UNLISTED || matches!(parent(path), Some(TOPICS | GROUPS))
}

/// Returns whether a node is a topic or a group in ZMS's format.
pub(super) fn is_java_entry(path: &str, data: &[u8]) -> bool {
    let is_properties = data.trim_ascii_start().first().is_some_and(|first| *first != b'{');
    is_properties && matches!(parent(path), Some(TOPICS | GROUPS))
}

/// See [`Registry::let_services_write`](crate::registry::port::Registry::let_services_write).
pub(super) async fn let_services_write(
    client: &Client,
    path: &str,
    may_write: bool,
) -> Result<(), RegistryError> {
    let Grants::TwoIdentities(identities) = Grants::read(client, &NodeAcl::guarded()).await? else {
        return Ok(());
    };
    let wanted = identities.acl(path, if may_write { Permission::WRITE } else { Permission::NONE });
    if acl::is_masked(&wanted) {
        return Err(RegistryError::Denied { path: path.to_owned() });
    }
    translate_optional(path, client.set_acl(path, &wanted, None).await).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn others(grants: &Grants, path: &str, data: &str) -> String {
        let acl = grants.for_node(path, data.as_bytes());
        NodeAcl::of(acl.into_iter().filter(|it| !it.permission().has(Permission::ADMIN))).to_string()
    }

    #[test]
    fn only_operators_can_add_or_change_an_entry() {
        let one = Grants::OneIdentity { is_root_open: false };
        let root: NodeAcl = "sasl:ops:cdrwa,sasl:app:r,world:anyone:r".parse().unwrap();
        let two = Grants::TwoIdentities(Identities::of_root(&root.fixed().unwrap()));
        for (path, data, of_anyone, of_services) in [
            ("/zms", "", "r", "r"),
            ("/zms/cluster", "", "r", "r"),
            ("/zms/cluster/a", "bootAddr=a:1", "r", "r"),
            ("/zms/topic", "", "r", "r"),
            ("/zms/topic/orders", "{}", "cr", "cdr"),
            ("/zms/consumergroup/billing", "clusterName=a", "cdr", "cdr"),
            ("/zms/migration/orders", "{}", "r", "r"),
            ("/zms/layout/r", "", "r", "r"),
            ("/zms/controller", "", "r", "r"),
            ("/zms/unlisted", "", "cdr", "cdr"),
        ] {
            assert_eq!(others(&one, path, data), format!("world:anyone:{of_anyone}"), "{path}");
            assert_eq!(others(&two, path, data), format!("sasl:app:{of_services},world:anyone:r"), "{path}");
        }
    }
}
