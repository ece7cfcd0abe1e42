//! The registry operations, implemented on one established connection.

use std::sync::Arc;

use bytes::Bytes;
use zms_core::metadata::{
    ChangeId,
    path::{ROOT, UNLISTED},
};
use zookeeper_client::{Acl, Acls, Client, CreateMode, Error, Permission, Stat};

use super::{
    acl::{self, NodeAcl},
    cache::{Part, Response},
    detection::VersionDetector,
    error::{translate, translate_creation, translate_optional},
    grants::{self, Grants, guarded},
    multi::{self, MultiSender},
    options::ZooKeeperOptions,
    placeholders,
    request_size::RequestLimit,
    watches::{WatchedNode, Watches},
};
use crate::registry::{
    path::{check_data, check_path, check_version, parent},
    port::{Node, Op, RegistryError},
};

/// The number of attempts to register before a conflict is returned to the caller.
const ATTEMPTS: u32 = 8;

/// Sends requests on one connection, and fails them once it is lost. The caller applies the request timeout.
pub(super) struct RequestSender {
    /// Dropped before `watches`, so that the library sends no request for the dropped watchers.
    pub(super) client: Client,
    epoch: u64,
    watches: Watches,
    acl: NodeAcl,
    has_identity: bool,
    detector: VersionDetector,
}

impl RequestSender {
    pub(super) fn new(client: Client, epoch: u64, watches: Watches, options: &ZooKeeperOptions) -> Self {
        let (acl, has_identity) = (options.node_acl(), options.credentials.has_identity());
        Self { client, epoch, watches, acl, has_identity, detector: VersionDetector::new(options) }
    }

    pub(super) async fn read(&self, path: &str) -> Result<Option<Node>, RegistryError> {
        check_path(path)?;
        Ok(translate_optional(path, self.client.get_data(path).await)?.map(|(data, stat)| node(data, &stat)))
    }

    pub(super) async fn watch(&self, path: &str) -> Result<Option<Node>, RegistryError> {
        check_path(path)?;
        match self.watches.arm(&self.client, path).await.map_err(|error| translate(path, error))? {
            WatchedNode::Found(data, stat) => Ok(Some(node(data, &stat))),
            WatchedNode::Missing => Ok(None),
            WatchedNode::Unread | WatchedNode::Cached(_) => self.read(path).await,
        }
    }

    pub(super) async fn cached(
        &self,
        part: Part,
        path: &str,
    ) -> Result<Option<Arc<Response>>, RegistryError> {
        check_path(path)?;
        translate_optional(path, self.watches.cached(&self.client, part, path).await)
    }

    pub(super) async fn children(&self, path: &str) -> Result<Option<Vec<String>>, RegistryError> {
        check_path(path)?;
        let Some(mut names) = translate_optional(path, self.client.list_children(path).await)? else {
            return Ok(None);
        };
        names.sort_unstable();
        Ok(Some(names))
    }

    pub(super) async fn create(&self, path: &str, data: &[u8]) -> Result<(), RegistryError> {
        check_path(path)?;
        check_data(path, data)?;
        let grants = Grants::read(&self.client, &self.acl).await?;
        let acl = grants.for_node(path, data);
        let mut outcome = create_node(&self.client, path, data, &acl).await;
        if outcome == Err(Error::NoNode) {
            self.create_parents(path, &grants).await?;
            outcome = create_node(&self.client, path, data, &acl).await;
        }
        outcome.map_err(|error| translate_creation(path, error))
    }

    pub(super) async fn create_like(&self, path: &str, model: &str) -> Result<(), RegistryError> {
        check_path(path)?;
        let Some(acl) = acl::read(&self.client, model).await? else { return self.create(path, &[]).await };
        if acl::is_masked(&acl) {
            return Err(RegistryError::Denied { path: path.to_owned() });
        }
        create_node(&self.client, path, &[], &acl).await.map_err(|error| translate_creation(path, error))
    }

    pub(super) async fn let_services_write(&self, path: &str, may_write: bool) -> Result<(), RegistryError> {
        check_path(path)?;
        if self.has_identity {
            grants::let_services_write(&self.client, path, may_write).await
        } else {
            Ok(())
        }
    }

    pub(super) async fn restrict_like(&self, path: &str, model: &str) -> Result<(), RegistryError> {
        acl::restrict_like(&self.client, path, model, &self.acl).await
    }

    async fn stat(&self, path: &str) -> Result<Option<Stat>, RegistryError> {
        check_path(path)?;
        self.client.check_stat(path).await.map_err(|error| translate(path, error))
    }

    pub(super) async fn created(&self, path: &str) -> Result<Option<ChangeId>, RegistryError> {
        Ok(self.stat(path).await?.map(|stat| ChangeId(stat.czxid)))
    }

    pub(super) async fn created_at_ms(&self, path: &str) -> Result<Option<u64>, RegistryError> {
        Ok(self.stat(path).await?.and_then(|stat| stat.ctime.try_into().ok()))
    }

    pub(super) async fn children_changed(&self, path: &str) -> Result<Option<ChangeId>, RegistryError> {
        Ok(self.stat(path).await?.map(|stat| ChangeId(stat.pzxid)))
    }

    pub(super) async fn has_had_children(&self, path: &str) -> Result<bool, RegistryError> {
        Ok(self.stat(path).await?.is_some_and(|stat| stat.cversion != 0))
    }

    pub(super) async fn set(&self, path: &str, data: &[u8], version: i32) -> Result<i32, RegistryError> {
        check_path(path)?;
        check_data(path, data)?;
        check_version(path, version)?;
        let is_own = |stat: Stat| stat.ephemeral_owner == self.client.session_id().0;
        let version = match self.client.set_data(path, data, Some(version)).await {
            // The session has reconnected with a new password, and its registration still names the old one.
            Err(Error::NoAuth) if self.stat(path).await?.is_some_and(is_own) => {
                self.replace_ephemeral(path, data, version).await.map(|()| 0)
            }
            result => result.map(|stat| stat.version),
        };
        version.map_err(|error| translate(path, error))
    }

    pub(super) async fn delete(&self, path: &str, version: i32) -> Result<(), RegistryError> {
        check_path(path)?;
        check_version(path, version)?;
        self.client.delete(path, Some(version)).await.map_err(|error| translate(path, error))
    }

    pub(super) async fn commit(&self, ops: &[Op], limit: &RequestLimit) -> Result<(), RegistryError> {
        ops.iter().try_for_each(multi::validate)?;
        let creates = ops.iter().any(|op| matches!(op, Op::Create { .. }));
        // Only a transaction that creates a node pays for a read of the registry's identities.
        let acl = if creates { &self.acl } else { &NodeAcl::open() };
        let grants = &Grants::read(&self.client, acl).await?;
        let sender = MultiSender { client: &self.client, grants, limit };
        if creates
            && self.detector.has_3_4(&self.client).await.map_err(|error| translate("a multi", error))?
        {
            return placeholders::commit(&sender, ops).await;
        }
        sender.commit(ops).await
    }

    /// See [`crate::registry::port::Registry::register`]. A node of an earlier session must be replaced rather than
    /// reused, because the server deletes it when that session expires.
    pub(super) async fn register(&self, path: &str, data: &[u8]) -> Result<u64, RegistryError> {
        check_path(path)?;
        check_data(path, data)?;
        for _ in 0..ATTEMPTS {
            match self.create_ephemeral(path, data, None).await {
                Ok(()) => return Ok(self.epoch),
                Err(Error::NodeExists) => {}
                Err(error) => return Err(translate_creation(path, error)),
            }
            let outcome = match self.client.get_data(path).await {
                Ok((_, stat)) if stat.ephemeral_owner == 0 => {
                    return Err(RegistryError::Exists { path: path.to_owned() });
                }
                Ok((found, stat)) if stat.ephemeral_owner == self.client.session_id().0 => {
                    if found == data {
                        return Ok(self.epoch);
                    }
                    self.client.set_data(path, data, Some(stat.version)).await.map(drop)
                }
                Ok((_, stat)) => self.replace_ephemeral(path, data, stat.version).await,
                Err(error) => Err(error),
            };
            match outcome {
                Ok(()) => return Ok(self.epoch),
                // A concurrent change, most likely the expiry of the earlier session. Try again.
                Err(Error::NoNode | Error::BadVersion | Error::NodeExists) => {}
                Err(error) => return Err(translate(path, error)),
            }
        }
        Err(RegistryError::Conflict { path: path.to_owned() })
    }

    pub(super) async fn unregister(&self, path: &str) -> Result<(), RegistryError> {
        check_path(path)?;
        let stat = self.client.check_stat(path).await.map_err(|error| translate(path, error))?;
        let Some(stat) = stat else { return Ok(()) };
        if stat.ephemeral_owner == 0 {
            return Err(RegistryError::Invalid { reason: format!("{path} is not ephemeral") });
        }
        translate_optional(path, self.client.delete(path, None).await).map(drop)
    }

    /// Creates the missing parents of `path`, including the chroot.
    async fn create_parents(&self, path: &str, grants: &Grants) -> Result<(), RegistryError> {
        let mut missing = Vec::new();
        for directory in std::iter::successors(parent(path), |it| parent(it)) {
            if self.stat(directory).await?.is_some() {
                break;
            }
            missing.push(directory);
        }
        let reaches_the_top = missing.last().is_none_or(|top| parent(top).is_none());
        if reaches_the_top && self.stat("/").await?.is_none() {
            let (chroot, acl) = (self.client.path(), grants.for_chroot());
            let whole = self.client.clone().chroot("/").unwrap_or_else(|client| client);
            let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
            whole.mkdir(chroot, &options).await.map_err(|error| translate(chroot, error))?;
        }
        // Services need this node after a restore, and may not create it in a guarded root.
        if missing.contains(&ROOT) && path != UNLISTED && !matches!(grants, Grants::Fixed(_)) {
            missing.insert(0, UNLISTED);
        }
        for directory in missing.into_iter().rev() {
            match create_node(&self.client, directory, &[], &grants.for_node(directory, &[])).await {
                Ok(()) | Err(Error::NodeExists) => {}
                Err(error) => return Err(translate(path, error)),
            }
        }
        Ok(())
    }

    async fn replace_ephemeral(&self, path: &str, data: &[u8], version: i32) -> Result<(), Error> {
        if self.detector.has_3_4(&self.client).await? {
            // Other clients see what they would see had the earlier session expired just now.
            self.client.delete(path, Some(version)).await?;
            return self.create_ephemeral(path, data, None).await;
        }
        self.create_ephemeral(path, data, Some(version)).await
    }

    /// Creates a node that only this client's identity may change, if it has one. The same transaction
    /// deletes the version `replaced` of the node.
    async fn create_ephemeral(&self, path: &str, data: &[u8], replaced: Option<i32>) -> Result<(), Error> {
        let create = async |acl: Vec<Acl>| {
            let options = CreateMode::Ephemeral.with_acls(Acls::new(&acl));
            let Some(version) = replaced else {
                return self.client.create(path, data, &options).await.map(drop);
            };
            let mut writer = self.client.new_multi_writer();
            writer.add_delete(path, Some(version))?;
            writer.add_create(path, data, &options)?;
            writer.commit().await?;
            Ok(())
        };
        if self.has_identity {
            match create(guarded(Permission::READ)).await {
                // A server can accept SASL logins without the `authProvider` that its ACLs need for them.
                Err(Error::InvalidAcl) => {}
                result => return result,
            }
        }
        create(Acls::anyone_all().to_vec()).await
    }
}

/// Creates a persistent node whose parent exists.
pub(super) async fn create_node(client: &Client, path: &str, data: &[u8], acl: &[Acl]) -> Result<(), Error> {
    client.create(path, data, &CreateMode::Persistent.with_acls(Acls::new(acl))).await.map(drop)
}

pub(super) fn node(data: impl Into<Bytes>, stat: &Stat) -> Node {
    Node { data: data.into(), version: stat.version, changed: ChangeId(stat.mzxid) }
}
