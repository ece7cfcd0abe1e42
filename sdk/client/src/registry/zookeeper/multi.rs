//! Sends a transaction as one `multi` request.

use zookeeper_client::{Acls, Client, CreateMode, Error, MultiWriteError, MultiWriter};

use super::{
    error::{translate, translate_creation, unavailable},
    grants::Grants,
    request_size::RequestLimit,
};
use crate::registry::{
    path::{check_data, check_path, check_version},
    port::{Op, RegistryError},
};

/// A check of this version fails; -1 would match every version.
pub(super) const NO_VERSION: i32 = -2;

/// The bytes of a request's id and type.
const REQUEST_HEADER: usize = 8;

/// Sends transactions on one connection.
pub(super) struct MultiSender<'a> {
    pub(super) client: &'a Client,
    pub(super) grants: &'a Grants,
    pub(super) limit: &'a RequestLimit,
}

/// The operation for which the server rejected a transaction.
pub(super) struct FailedOp {
    pub(super) index: usize,
    pub(super) error: Error,
}

impl MultiSender<'_> {
    pub(super) async fn commit(&self, ops: &[Op]) -> Result<(), RegistryError> {
        self.send(ops).await?.map_err(|failed| failed.translate(ops))
    }

    /// The outer error means that the request as a whole failed.
    pub(super) async fn send(&self, ops: &[Op]) -> Result<Result<(), FailedOp>, RegistryError> {
        let mut writer = self.client.new_multi_writer();
        for op in ops {
            self.add(&mut writer, op).map_err(|error| translate(op.path(), error))?;
        }
        let size = self.request_size(ops);
        if let Some(probe) = self.limit.probe_for(size) {
            if let Err(error) = self.probe(probe).await {
                self.limit.probe_lost(size)?;
                return Err(translate("a multi", error));
            }
            self.limit.probe_answered();
        }
        match writer.commit().await {
            Ok(_) => Ok(Ok(())),
            Err(MultiWriteError::RequestFailed { source }) => {
                self.limit.transaction_lost(size);
                Err(translate("a multi", source))
            }
            Err(MultiWriteError::OperationFailed { index, source }) => {
                Ok(Err(FailedOp { index, error: source }))
            }
        }
    }

    fn add(&self, writer: &mut MultiWriter<'_>, op: &Op) -> Result<(), Error> {
        match op {
            Op::Check { path, version } => writer.add_check_version(path, *version),
            Op::Create { path, data } => {
                let acl = self.grants.for_node(path, data);
                writer.add_create(path, data, &CreateMode::Persistent.with_acls(Acls::new(&acl)))
            }
            Op::Set { path, data, version } => writer.add_set_data(path, data, Some(*version)),
            Op::Delete { path, version } => writer.add_delete(path, Some(*version)),
        }
    }

    /// Returns the size of the request on the wire.
    fn request_size(&self, ops: &[Op]) -> usize {
        const OP_HEADER: usize = 9;
        let size = |op: &Op| match op {
            Op::Check { path, .. } | Op::Delete { path, .. } => path.len(),
            Op::Set { path, data, .. } => path.len() + 4 + data.len(),
            Op::Create { path, data } => {
                let acl = self.grants.for_node(path, data);
                let acl_size: usize = acl.iter().map(|it| 12 + it.scheme().len() + it.id().len()).sum();
                path.len() + 4 + data.len() + 4 + acl_size
            }
        };
        // Each operation also has the length of its path, and a version or flags.
        let common = OP_HEADER + self.chroot_len() + 8;
        REQUEST_HEADER + ops.iter().map(|op| common + size(op)).sum::<usize>() + OP_HEADER
    }

    /// Sends an `exists` request of `size` bytes.
    async fn probe(&self, size: usize) -> Result<(), Error> {
        // The length of the path, its slash, and the watch flag.
        let name = "x".repeat(size.saturating_sub(REQUEST_HEADER + self.chroot_len() + 6));
        self.client.check_stat(&format!("/{name}")).await.map(drop)
    }

    fn chroot_len(&self) -> usize {
        self.client.path().trim_end_matches('/').len()
    }
}

impl FailedOp {
    pub(super) fn translate(self, ops: &[Op]) -> RegistryError {
        match ops.get(self.index) {
            Some(Op::Create { path, .. }) => translate_creation(path, self.error),
            Some(op) => translate(op.path(), self.error),
            None => unavailable(self.error.to_string()),
        }
    }
}

/// Rejects a malformed operation.
pub(super) fn validate(op: &Op) -> Result<(), RegistryError> {
    check_path(op.path())?;
    match op {
        Op::Check { path, version } | Op::Delete { path, version } => check_version(path, *version),
        Op::Create { path, data } => check_data(path, data),
        Op::Set { path, data, version } => check_data(path, data).and(check_version(path, *version)),
    }
}
