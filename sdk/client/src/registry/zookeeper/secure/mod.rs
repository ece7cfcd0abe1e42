//! Gives an existing registry two identities, while its clients run.

mod logins;

use std::{collections::BTreeSet, fmt};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::path::{CLUSTERS, CONTROLLERS, GROUPS, MIGRATIONS, ROOT, TOPICS, UNLISTED},
    migration::{Phase, Record},
};
use zookeeper_client::{Acl, AuthId, Client, Error, Permission, Stat};

use super::{
    ZooKeeper, ZooKeeperOptions,
    acl::NodeAcl,
    error::translate,
    grants::{Grants, Identities, SECURED, has_registrations, is_anonymous, is_java_entry, registering},
};
use crate::registry::{
    path::parent,
    port::{Registry, RegistryError},
};

/// Nodes that are read or changed concurrently.
const PIPELINED: usize = 32;
/// A pass finds the nodes that were created during the one before it, and the last must find none.
const PASSES: usize = 4;

/// The options of [`ZooKeeper::secure`]. An identity is `USER:PASSWORD` for digest authentication, where the
/// password may be a reference, or a `USER` of SASL.
#[derive(Clone, Default)]
pub struct SecureRequest {
    /// Those who change entries. Default: the registry's current operators, or else this connection.
    pub operators: Vec<String>,
    /// Those who read, register and take part in migrations. Default: the registry's current services.
    pub services: Vec<String>,
    /// Whether anyone may register below the topics and groups in ZMS's format, as its Java clients must.
    pub allows_java: bool,
    /// Whether to proceed although connected clients may lose their rights.
    pub is_forced: bool,
}

impl fmt::Debug for SecureRequest {
    /// Omits the identities, which have passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecureRequest").finish_non_exhaustive()
    }
}

/// The result of [`ZooKeeper::secure`].
#[derive(Debug, Clone, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SecureReport {
    /// The operators, as `scheme:user`.
    pub operators: Vec<String>,
    /// The services, as `scheme:user`.
    pub services: Vec<String>,
    /// Whether the ACLs were set. They were not if a client would be excluded and the request is not forced.
    pub is_applied: bool,
    /// The number of ACLs that have changed.
    pub changed: usize,
    /// The nodes of connected clients that are not known to have the identity that they need.
    pub excluded: Vec<String>,
    /// The registrations of Java clients that could not register again.
    pub excluded_java: Vec<String>,
    /// The entries on which clients without credentials may do more than read.
    pub open: BTreeSet<String>,
    /// The nodes whose ACL this connection may not change.
    pub foreign: BTreeSet<String>,
}

impl ZooKeeper {
    /// Sets the ACL of every node, so that only operators change entries and only services register. New
    /// nodes then get the same identities. An operator can repeat it, which keeps the rights that Java
    /// clients were given.
    ///
    /// It opens a session of its own, which logs in with every password of the request.
    ///
    /// # Errors
    /// [`RegistryError::Invalid`] if the identities are missing, overlap, or would lock this connection out.
    /// After [`RegistryError::Unavailable`], some ACLs may have changed.
    #[doc(hidden)]
    pub async fn secure(
        options: ZooKeeperOptions,
        request: &SecureRequest,
    ) -> Result<SecureReport, RegistryError> {
        let has_identity = options.credentials.has_identity();
        let registry = Self::connect(options).await?;
        let report = registry.secure_nodes(request, has_identity).await;
        registry.close().await;
        report
    }

    async fn secure_nodes(
        &self,
        request: &SecureRequest,
        has_identity: bool,
    ) -> Result<SecureReport, RegistryError> {
        // The further logins last as long as this connection.
        let client = &self.sender()?.client;
        let known = match self.with_timeout(Grants::read(client, &NodeAcl::guarded())).await? {
            Grants::TwoIdentities(identities) => Some(identities),
            _ => None,
        };
        let logins = logins::Logins::parse(request, has_identity, known.as_ref()).await?;
        self.create_unless_present(ROOT).await?;
        let identities = self.with_timeout(logins.identities(client)).await?;
        let walk = Walk { registry: self, client, identities, was_secured: known.is_some(), request };
        let mut report = SecureReport {
            operators: walk.identities.operators.iter().map(describe).collect(),
            services: walk.identities.services.iter().map(describe).collect(),
            ..SecureReport::default()
        };
        walk.pass(Pass::Survey, &mut report).await?;
        if !(request.is_forced || report.excluded.is_empty() && report.excluded_java.is_empty()) {
            return Ok(report);
        }
        self.create_unless_present(UNLISTED).await?;
        for _ in 0..PASSES {
            let before = report.changed;
            walk.pass(Pass::Apply, &mut report).await?;
            if report.changed == before {
                // A controller without the operators' identity would stay the leader, and fail nothing over.
                // One that has it joins the election again.
                for path in report.excluded.iter().filter(|path| parent(path) == Some(CONTROLLERS)) {
                    self.unregister(path).await?;
                }
                return Ok(SecureReport { is_applied: true, ..report });
            }
        }
        Err(RegistryError::Conflict { path: ROOT.to_owned() })
    }

    async fn create_unless_present(&self, path: &str) -> Result<(), RegistryError> {
        if self.created(path).await?.is_some() {
            return Ok(());
        }
        match self.create(path, Bytes::new()).await {
            Err(RegistryError::Exists { .. }) => Ok(()),
            result => result,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Finds the connected clients that would lose their rights.
    Survey,
    Apply,
}

struct Walk<'a> {
    registry: &'a ZooKeeper,
    client: &'a Client,
    identities: Identities,
    was_secured: bool,
    request: &'a SecureRequest,
}

enum Visited {
    Persistent { is_changed: bool, is_open: bool, children: Vec<String> },
    Ephemeral { is_admitted: bool, is_java: bool },
    Foreign,
    Gone,
}

impl Walk<'_> {
    /// Visits parents first, so that a stranger cannot add a child after its parent was listed.
    async fn pass(&self, pass: Pass, report: &mut SecureReport) -> Result<(), RegistryError> {
        let mut level = vec![ROOT.to_owned()];
        while !level.is_empty() {
            let visits = stream::iter(std::mem::take(&mut level)).map(|path| async move {
                let visit = async {
                    match self.visit(&path, pass).await {
                        Err(Error::NoNode) => Ok(Visited::Gone),
                        Err(Error::NoAuth) if path != ROOT => Ok(Visited::Foreign),
                        visited => visited.map_err(|error| translate(&path, error)),
                    }
                };
                let visited = self.registry.with_timeout(visit).await?;
                Ok::<_, RegistryError>((path, visited))
            });
            for (path, visited) in visits.buffered(PIPELINED).try_collect::<Vec<_>>().await? {
                match visited {
                    Visited::Persistent { is_changed, is_open, children } => {
                        level.extend(children.iter().map(|name| format!("{path}/{name}")));
                        report.changed += usize::from(is_changed);
                        report.open.extend(is_open.then_some(path));
                    }
                    Visited::Ephemeral { is_admitted: false, is_java } if pass == Pass::Survey => {
                        if !parent(&path).is_some_and(|entry| report.open.contains(entry)) {
                            if is_java { &mut report.excluded_java } else { &mut report.excluded }.push(path);
                        }
                    }
                    Visited::Foreign => _ = report.foreign.insert(path),
                    Visited::Ephemeral { .. } | Visited::Gone => {}
                }
            }
        }
        Ok(())
    }

    async fn visit(&self, path: &str, pass: Pass) -> Result<Visited, Error> {
        let (acl, stat) = self.client.get_acl(path).await?;
        if stat.ephemeral_owner != 0 {
            // No client makes an entry, a record or a directory ephemeral, so its owner could still change
            // it.
            if is_entry(path) || matches!(parent(path), Some(ROOT | MIGRATIONS)) {
                return Ok(Visited::Foreign);
            }
            return Ok(self.ephemeral(path, &acl, &stat));
        }
        let data = self.client.get_data(path).await?.0;
        let wanted = self.wanted(path, &data, &acl);
        let is_changed = pass == Pass::Apply && wanted != acl;
        if is_changed {
            self.client.set_acl(path, &wanted, None).await?;
        }
        if pass == Pass::Apply && path == ROOT && data != SECURED {
            self.client.set_data(ROOT, SECURED, None).await?;
        }
        let is_open = wanted.iter().any(|it| is_anonymous(it) && it.permission() != Permission::READ);
        let may_have_children = stat.num_children > 0 || is_changed;
        let children = if may_have_children { self.client.list_children(path).await? } else { Vec::new() };
        Ok(Visited::Persistent { is_changed, is_open, children })
    }

    /// An ephemeral node keeps its ACL, which shows the identity of its client from version 0.2.0 on.
    fn ephemeral(&self, path: &str, acl: &[Acl], stat: &Stat) -> Visited {
        let Identities { operators, services, .. } = &self.identities;
        let is_registration = parent(path).is_some_and(has_registrations);
        // Those that the request keeps are masked, because this connection has not logged in with them.
        let keeps = |given: &[String]| self.was_secured && given.is_empty();
        let has_one_of = |ids: &[AuthId], is_kept: bool| {
            let is_same = |one: &AuthId, other| one == other || (is_kept && describe(one) == describe(other));
            acl.iter().any(|entry| ids.iter().any(|id| is_same(entry.auth_id(), id)))
        };
        let changes_nobody = keeps(&self.request.operators) && keeps(&self.request.services);
        let is_admitted = changes_nobody
            || has_one_of(operators, keeps(&self.request.operators))
            || (is_registration && has_one_of(services, keeps(&self.request.services)));
        Visited::Ephemeral { is_admitted, is_java: is_registration && stat.data_length == 0 }
    }

    fn wanted(&self, path: &str, data: &[u8], current: &[Acl]) -> Vec<Acl> {
        let may_pause = parent(path) == Some(MIGRATIONS)
            && Record::parse_for_client(path, data).is_ok_and(|it| {
                it.is_some_and(|record| matches!(record.phase, Phase::Prepare | Phase::Fence))
            });
        let mut acl = self.identities.acl(path, if may_pause { Permission::WRITE } else { Permission::NONE });
        // Further rights on a node that already has both identities come from `allow-java`.
        let names_services =
            current.iter().any(|it| !is_anonymous(it) && !it.permission().has(Permission::ADMIN));
        let keeps_rights = self.was_secured && names_services;
        for entry in current.iter().filter(|it| is_anonymous(it) && it.permission().has(Permission::READ)) {
            let mut rights = Permission::READ;
            if keeps_rights && is_entry(path) {
                rights = entry.permission() & (registering() | Permission::WRITE);
            }
            if self.request.allows_java && is_java_entry(path, data) {
                rights = rights | registering();
            }
            acl.push(Acl::new(rights, entry.auth_id().clone()));
        }
        acl
    }
}

fn is_entry(path: &str) -> bool {
    matches!(parent(path), Some(CLUSTERS | TOPICS | GROUPS))
}

/// Leaves out the hash of a digest.
fn describe(id: &AuthId) -> String {
    let user = id.id().split_once(':').filter(|_| id.scheme() == "digest").map_or(id.id(), |(user, _)| user);
    format!("{}:{user}", id.scheme())
}
