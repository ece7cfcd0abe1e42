//! ACLs for newly created nodes.

use std::{fmt, str::FromStr, sync::Arc};

use zookeeper_client::{Acl, Acls, AuthId, Client, Permission};

use super::{
    error::{translate, translate_optional},
    grants::{Grants, guarded},
};
use crate::registry::{
    path::check_path,
    port::{AnonymousRights, RegistryError, Right},
};

/// The ACL for the persistent nodes that a connection creates. Existing nodes keep their ACL.
///
/// ```
/// use zms_sdk::registry::{NodeAcl, ZooKeeperOptions};
/// let guarded = ZooKeeperOptions::new("zk1").digest("ops", "${env:ZK_PASSWORD}").acl(NodeAcl::guarded());
/// let by_hand: NodeAcl = "auth::cdrwa,digest:audit:Xa3…=:r,ip:10.0.0.0/8:r".parse()?;
/// # let _ = (guarded, by_hand);
/// # Ok::<(), zms_sdk::registry::RegistryError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAcl {
    /// `None` if the ACL is guarded, and depends on the node.
    entries: Option<Arc<[Acl]>>,
}

impl NodeAcl {
    /// Grants all permissions to everyone, as ZMS does. This is the default without credentials.
    pub fn open() -> Self {
        Self::of(Acls::anyone_all().to_vec())
    }

    /// Lets only operators change and add entries. This is the default with
    /// [`ZooKeeperOptions::digest`](super::ZooKeeperOptions::digest) or
    /// [`sasl`](super::ZooKeeperOptions::sasl), one of which it requires.
    ///
    /// In a registry that `zmsctl secure` has secured, a node gets that registry's two identities. Otherwise
    /// this connection's identities get all permissions, and everyone else may read nodes and register as a
    /// client. Under topics and groups in ZMS's format, they may also delete registrations, as ZMS's Java
    /// client must.
    pub fn guarded() -> Self {
        Self { entries: None }
    }

    pub(super) fn of(entries: impl IntoIterator<Item = Acl>) -> Self {
        Self { entries: Some(entries.into_iter().collect()) }
    }

    /// Returns the ACL, if it is the same for every node.
    pub(super) fn fixed(&self) -> Option<Arc<[Acl]>> {
        self.entries.clone()
    }
}

const RIGHTS: [(Right, Permission); 4] = [
    (Right::Read, Permission::READ),
    (Right::Write, Permission::WRITE),
    (Right::Create, Permission::CREATE),
    (Right::Delete, Permission::DELETE),
];

pub(super) async fn anonymous_rights(
    client: &Client,
    path: &str,
) -> Result<Option<AnonymousRights>, RegistryError> {
    Ok(read(client, path).await?.map(|acl| rights_in(&acl)))
}

/// Returns the ACL of a node, or `None` if the node is missing.
pub(super) async fn read(client: &Client, path: &str) -> Result<Option<Vec<Acl>>, RegistryError> {
    check_path(path)?;
    Ok(translate_optional(path, client.get_acl(path).await)?.map(|(acl, _)| acl))
}

fn rights_in(acl: &[Acl]) -> AnonymousRights {
    let rights = |applies: fn(&Acl) -> bool| {
        let has = |permission| acl.iter().any(|entry| applies(entry) && entry.permission().has(permission));
        RIGHTS.iter().filter(|(_, permission)| has(*permission)).map(|(right, _)| *right).collect()
    };
    AnonymousRights {
        granted: rights(|entry| entry.scheme() == "world"),
        conditional: rights(|entry| match entry.scheme() {
            "world" | "digest" => false,
            "ip" => true,
            // An identity that may change the ACL is taken to be an operator's.
            _ => !entry.permission().has(Permission::ADMIN),
        }),
    }
}

pub(super) async fn grant_anonymous(
    client: &Client,
    path: &str,
    rights: &[Right],
) -> Result<(), RegistryError> {
    check_path(path)?;
    let (acl, stat) = client.get_acl(path).await.map_err(|error| translate(path, error))?;
    let (world, mut others): (Vec<_>, Vec<_>) = acl.into_iter().partition(|entry| entry.scheme() == "world");
    let before = world.iter().fold(Permission::NONE, |all, entry| all | entry.permission());
    let added = RIGHTS.iter().filter(|(right, _)| rights.contains(right));
    let after = added.fold(before, |all, (_, permission)| all | *permission);
    if after == before {
        return Ok(());
    }
    others.push(Acl::new(after, AuthId::anyone()));
    client.set_acl(path, &others, Some(stat.aversion)).await.map(drop).map_err(|error| translate(path, error))
}

/// Uses `default` if there is no node at `model`.
pub(super) async fn restrict_like(
    client: &Client,
    path: &str,
    model: &str,
    default: &NodeAcl,
) -> Result<(), RegistryError> {
    let Some(current) = read(client, path).await? else { return Ok(()) };
    let wanted = match read(client, model).await? {
        Some(acl) => acl,
        None => Grants::read(client, default).await?.for_node(path, &[]),
    };
    if !grants_more(&current, &wanted) {
        return Ok(());
    }
    if is_masked(&wanted) {
        return Err(RegistryError::Denied { path: path.to_owned() });
    }
    translate_optional(path, client.set_acl(path, &wanted, None).await).map(drop)
}

/// Whether `acl` gives an identity access to a node's data that `limit` does not. CREATE and DELETE concern only children.
fn grants_more(acl: &[Acl], limit: &[Acl]) -> bool {
    [Permission::READ, Permission::WRITE, Permission::ADMIN].into_iter().any(|permission| {
        let has = |entry: &&Acl| entry.permission().has(permission);
        acl.iter().filter(has).any(|entry| {
            let covers =
                |it: &Acl| it.scheme() == "world" || (it.scheme(), it.id()) == (entry.scheme(), entry.id());
            !limit.iter().filter(has).any(covers)
        })
    })
}

/// The server masks password hashes for a client without the ADMIN permission. Such an ACL would match no identity.
pub(super) fn is_masked(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.scheme() == "digest" && entry.id().ends_with(":x"))
}

impl FromStr for NodeAcl {
    type Err = RegistryError;

    /// Parses `open`, `guarded`, or a comma-separated list of `scheme:id:permissions`, as in `zkCli.sh`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || RegistryError::Invalid {
            reason: "an ACL is open, guarded, or scheme:id:permissions separated by commas, such as \
                     auth::cdrwa,world:anyone:r"
                .to_owned(),
        };
        match text {
            "open" => Ok(Self::open()),
            "guarded" => Ok(Self::guarded()),
            _ => {
                let entries = text.split(',').map(|entry| entry_of(entry.trim()));
                let entries: Option<Vec<Acl>> = entries.collect();
                entries.map(Self::of).ok_or_else(wrong)
            }
        }
    }
}

impl fmt::Display for NodeAcl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.fixed().unwrap_or_else(|| guarded(Permission::READ).into());
        let entries = entries.iter().map(|acl| {
            let letters = LETTERS.iter().filter(|(_, permission)| acl.permission().has(*permission));
            let letters: String = letters.map(|(letter, _)| letter).collect();
            format!("{}:{}:{letters}", acl.scheme(), acl.id())
        });
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

const LETTERS: [(char, Permission); 5] = [
    ('c', Permission::CREATE),
    ('d', Permission::DELETE),
    ('r', Permission::READ),
    ('w', Permission::WRITE),
    ('a', Permission::ADMIN),
];

/// Parses one ACL entry. The ID may contain colons, as a digest does.
fn entry_of(text: &str) -> Option<Acl> {
    let (scheme, rest) = text.split_once(':')?;
    let (id, letters) = rest.rsplit_once(':')?;
    let mut permission = Permission::NONE;
    for letter in letters.chars() {
        permission = permission | LETTERS.iter().find(|(known, _)| *known == letter)?.1;
    }
    (!scheme.is_empty() && !letters.is_empty()).then(|| Acl::new(permission, AuthId::new(scheme, id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_by_address_or_service_identity_are_conditional() {
        let acl: NodeAcl =
            "sasl:ops:cdrwa,digest:u:x:w,world:anyone:r,ip:10.0.0.0/8:c,sasl:app:d".parse().unwrap();
        let rights = rights_in(&acl.fixed().unwrap());
        assert_eq!(
            (rights.granted, rights.conditional),
            (vec![Right::Read], vec![Right::Create, Right::Delete])
        );
    }

    #[test]
    fn lists_use_the_zookeeper_cli_syntax() {
        for (given, shown) in [
            ("open", "world:anyone:cdrwa"),
            ("guarded", "auth::cdrwa,world:anyone:r"),
            ("digest:ops:x/Y+=:arw, ip:10.0.0.0/8:r", "digest:ops:x/Y+=:rwa,ip:10.0.0.0/8:r"),
        ] {
            assert_eq!(given.parse::<NodeAcl>().unwrap().to_string(), shown);
        }
        for wrong in ["", "closed", "world:anyone", "world:anyone:", "world:anyone:rx", ":a:r", "open,"] {
            assert!(matches!(wrong.parse::<NodeAcl>(), Err(RegistryError::Invalid { .. })), "{wrong}");
        }
    }
}
