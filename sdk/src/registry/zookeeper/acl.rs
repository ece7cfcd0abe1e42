//! Who may do what with the nodes that are created.

use std::{fmt, str::FromStr, sync::Arc};

use zookeeper_client::{Acl, Acls, AuthId, CreateMode, CreateOptions, Permission};

use crate::registry::port::RegistryError;

/// Who may do what with the persistent nodes that a connection creates; those that exist keep what they have.
///
/// ```
/// use zms_sdk::registry::{NodeAcl, ZooKeeperOptions};
/// let guarded = ZooKeeperOptions::new("zk1").digest("ops", "${env:ZK_PASSWORD}").acl(NodeAcl::guarded());
/// let by_hand: NodeAcl = "auth::cdrwa,digest:audit:Xa3…=:r,ip:10.0.0.0/8:r".parse()?;
/// # let _ = (guarded, by_hand);
/// # Ok::<(), zms_sdk::registry::port::RegistryError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAcl(Arc<[Acl]>);

impl NodeAcl {
    /// Everybody may do everything, as with the nodes of ZMS. The default.
    pub fn open() -> Self {
        Self(Acls::anyone_all().to_vec().into())
    }

    /// Those with an identity of this connection may do everything; everybody else may read, and register as a client.
    /// Needs a connection with an identity ([`ZooKeeperOptions::digest`](super::ZooKeeperOptions::digest) or
    /// [`sasl`](super::ZooKeeperOptions::sasl)).
    pub fn guarded() -> Self {
        let others = Acl::new(Permission::READ | Permission::CREATE, AuthId::anyone());
        Self([Acl::new(Permission::ALL, AuthId::authed()), others].into())
    }

    /// The bytes that it adds to a request.
    pub(super) fn encoded_len(&self) -> usize {
        4 + self.0.iter().map(|acl| 12 + acl.scheme().len() + acl.id().len()).sum::<usize>()
    }

    pub(super) fn persistent(&self) -> CreateOptions<'_> {
        CreateMode::Persistent.with_acls(Acls::new(&self.0))
    }
}

impl FromStr for NodeAcl {
    type Err = RegistryError;

    /// `open`, `guarded`, or a list as `ZooKeeper`'s own tools take it: `scheme:id:permissions`, separated by commas.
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
                entries.map(|entries| Self(entries.into())).ok_or_else(wrong)
            }
        }
    }
}

impl fmt::Display for NodeAcl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, acl) in self.0.iter().enumerate() {
            let letters = LETTERS.iter().filter(|(_, permission)| acl.permission().has(*permission));
            let letters: String = letters.map(|(letter, _)| letter).collect();
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{}:{}:{letters}", acl.scheme(), acl.id())?;
        }
        Ok(())
    }
}

const LETTERS: [(char, Permission); 5] = [
    ('c', Permission::CREATE),
    ('d', Permission::DELETE),
    ('r', Permission::READ),
    ('w', Permission::WRITE),
    ('a', Permission::ADMIN),
];

/// An id may have colons, as that of a digest does.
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
    fn lists_are_written_as_zookeepers_tools_write_them() {
        for (given, shown) in [
            ("open", "world:anyone:cdrwa"),
            ("guarded", "auth::cdrwa,world:anyone:cr"),
            ("digest:ops:x/Y+=:arw, ip:10.0.0.0/8:r", "digest:ops:x/Y+=:rwa,ip:10.0.0.0/8:r"),
        ] {
            assert_eq!(given.parse::<NodeAcl>().unwrap().to_string(), shown);
        }
        for wrong in ["", "closed", "world:anyone", "world:anyone:", "world:anyone:rx", ":a:r", "open,"] {
            assert!(matches!(wrong.parse::<NodeAcl>(), Err(RegistryError::Invalid { .. })), "{wrong}");
        }
    }
}
