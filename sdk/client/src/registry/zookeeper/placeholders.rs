//! Transactions that create nodes on `ZooKeeper` 3.4.
//!
//! Inside a `multi` the library always sends `create2`, which 3.4 lacks. Each node is therefore first created as a
//! placeholder: a persistent node without data, at version 0. Readers treat it as absent. The `multi` then sets its data
//! by version, so all data appears at once and exactly one of several competing transactions succeeds.
//!
//! A dry run comes first, so that a transaction that is bound to fail creates nothing. A placeholder that remains after a
//! crash or a lost race is reused, not deleted: another writer may have read its version, and would overwrite a node that
//! was created with data in its place.

use std::collections::HashSet;

use futures_util::future::join_all;
use zookeeper_client::{Client, Error, Stat};

use super::{
    error::translate_creation,
    multi::{FailedOp, MultiSender, NO_VERSION},
    requests::create_node,
};
use crate::registry::{
    path::parent,
    port::{Op, RegistryError},
};

/// Commits `ops` without a create inside the `multi`.
pub(super) async fn commit(sender: &MultiSender<'_>, ops: &[Op]) -> Result<(), RegistryError> {
    if let [Op::Create { path, data }] = ops {
        match create_node(sender.client, path, data, &sender.grants.for_node(path, data)).await {
            // Possibly a placeholder.
            Err(Error::NodeExists) => {}
            result => return result.map_err(|error| translate_creation(path, error)),
        }
    }
    let rewritten = rewrite(ops)?;
    if let Some(failed) = dry_run(sender, ops).await? {
        return Err(failed.translate(ops));
    }
    for op in ops {
        let Op::Create { path, data } = op else { continue };
        create_placeholder(sender, path, data).await.map_err(|error| translate_creation(path, error))?;
    }
    sender.send(&rewritten).await?.map_err(|failed| match (ops.get(failed.index), &failed.error) {
        (Some(Op::Create { path, .. }), Error::BadVersion) => RegistryError::Exists { path: path.clone() },
        (Some(Op::Create { path, .. }), Error::NoNode) => RegistryError::Conflict { path: path.clone() },
        _ => failed.translate(ops),
    })
}

/// Replaces each create with a set. Later operations on that node expect a version that is higher by one.
fn rewrite(ops: &[Op]) -> Result<Vec<Op>, RegistryError> {
    let (mut created, mut deleted) = (HashSet::new(), HashSet::new());
    let mut rewritten = ops.to_vec();
    for (original, op) in ops.iter().zip(&mut rewritten) {
        let path = original.path();
        match op {
            Op::Create { .. } if deleted.contains(path) => {
                let reason =
                    format!("{path}: deleting and creating a node in one transaction needs ZooKeeper 3.5");
                return Err(RegistryError::Invalid { reason });
            }
            Op::Create { data, .. } => {
                created.insert(path);
                *op = Op::Set { path: path.to_owned(), data: data.clone(), version: 0 };
            }
            Op::Check { version, .. } | Op::Set { version, .. } | Op::Delete { version, .. } => {
                *version = version.saturating_add(created.contains(path).into());
            }
        }
        if let Op::Delete { .. } = original {
            deleted.insert(path);
        }
    }
    Ok(rewritten)
}

/// Returns the first operation that would fail now, without changing anything.
async fn dry_run(sender: &MultiSender<'_>, ops: &[Op]) -> Result<Option<FailedOp>, RegistryError> {
    let mut created = HashSet::new();
    let (mut indexes, mut trial) = (Vec::new(), Vec::new());
    for (index, op) in ops.iter().enumerate() {
        if let Op::Create { path, .. } = op {
            created.insert(path.as_str());
        } else if !created.contains(op.path()) {
            indexes.push(index);
            trial.push(op.clone());
        }
    }
    // The leader checks versions and ACLs up to this operation, then rolls back.
    trial.push(Op::Check { path: "/".to_owned(), version: NO_VERSION });
    let rejected = sender.send(&trial).await?.err();
    let rejected =
        rejected.and_then(|failed| Some(FailedOp { index: *indexes.get(failed.index)?, ..failed }));

    // That request has also brought a lagging follower up to date for these reads.
    let mut checks = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        let Op::Create { path, .. } = op else { continue };
        let parent = Some(parent(path).unwrap_or("/")).filter(|parent| !created.contains(parent));
        checks.push(async move {
            check_creatable(sender.client, path, parent).await.err().map(|error| FailedOp { index, error })
        });
    }
    Ok(join_all(checks).await.into_iter().flatten().chain(rejected).min_by_key(|failed| failed.index))
}

/// `parent` is `None` if the transaction creates the parent too.
async fn check_creatable(client: &Client, path: &str, parent: Option<&str>) -> Result<(), Error> {
    match (client.check_stat(path).await?, parent) {
        (Some(stat), _) if !is_placeholder(&stat) => Err(Error::NodeExists),
        (None, Some(parent)) => client.check_stat(parent).await?.map(drop).ok_or(Error::NoNode),
        _ => Ok(()),
    }
}

/// Creates an empty node with the ACL for its future `data`.
async fn create_placeholder(sender: &MultiSender<'_>, path: &str, data: &[u8]) -> Result<(), Error> {
    match create_node(sender.client, path, &[], &sender.grants.for_node(path, data)).await {
        Err(Error::NodeExists) => {
            sender.client.check_stat(path).await?.filter(is_placeholder).map(drop).ok_or(Error::NodeExists)
        }
        result => result,
    }
}

fn is_placeholder(stat: &Stat) -> bool {
    stat.version == 0 && stat.data_length == 0 && stat.ephemeral_owner == 0
}
