//! A registry that reads from the real one and keeps its own writes in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use zms_core::metadata::ChangeId;
use zms_sdk_client::registry::port::{
    AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
    SharedRegistry,
};

type Response<'a, T> = BoxFuture<'a, Result<T, RegistryError>>;

/// Later reads see earlier writes. Writes check neither versions nor ACLs, and nothing can be deleted.
#[derive(Debug)]
pub(crate) struct DryRun {
    real: SharedRegistry,
    written: Mutex<BTreeMap<String, Node>>,
}

impl DryRun {
    pub(crate) fn over(real: SharedRegistry) -> SharedRegistry {
        Arc::new(Self { real, written: Mutex::default() })
    }

    fn write(&self, path: &str, data: Bytes, version: i32) {
        self.written.lock().insert(path.to_owned(), Node { data, version, changed: ChangeId(i64::MAX) });
    }
}

impl Registry for DryRun {
    fn read<'a>(&'a self, path: &'a str) -> Response<'a, Option<Node>> {
        match self.written.lock().get(path).cloned() {
            Some(node) => Box::pin(async { Ok(Some(node)) }),
            None => self.real.read(path),
        }
    }

    fn watch<'a>(&'a self, path: &'a str) -> Response<'a, Option<Node>> {
        self.read(path)
    }

    fn children<'a>(&'a self, path: &'a str) -> Response<'a, Option<Vec<String>>> {
        Box::pin(async move {
            let real = self.real.children(path).await?;
            let (written, prefix) = (self.written.lock(), format!("{path}/"));
            let below = written.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
            let mut names: BTreeSet<_> =
                below.filter(|name| !name.contains('/')).map(str::to_owned).collect();
            let exists = real.is_some() || written.contains_key(path) || !names.is_empty();
            names.extend(real.into_iter().flatten());
            Ok(exists.then(|| names.into_iter().collect()))
        })
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> Response<'a, ()> {
        self.commit(vec![Op::Create { path: path.to_owned(), data }])
    }

    fn created<'a>(&'a self, path: &'a str) -> Response<'a, Option<ChangeId>> {
        self.real.created(path)
    }

    fn set<'a>(&'a self, path: &'a str, data: Bytes, version: i32) -> Response<'a, i32> {
        self.write(path, data, version + 1);
        Box::pin(async move { Ok(version + 1) })
    }

    fn delete<'a>(&'a self, _path: &'a str, _version: i32) -> Response<'a, ()> {
        unsupported()
    }

    fn commit(&self, ops: Vec<Op>) -> Response<'_, ()> {
        for op in ops {
            match op {
                Op::Check { .. } => {}
                Op::Create { path, data } => self.write(&path, data, 0),
                Op::Set { path, data, version } => self.write(&path, data, version + 1),
                Op::Delete { .. } => return unsupported(),
            }
        }
        Box::pin(async { Ok(()) })
    }

    fn register<'a>(&'a self, _path: &'a str, _data: Bytes) -> Response<'a, u64> {
        unsupported()
    }

    fn unregister<'a>(&'a self, _path: &'a str) -> Response<'a, ()> {
        unsupported()
    }

    fn anonymous_rights<'a>(&'a self, path: &'a str) -> Response<'a, Option<AnonymousRights>> {
        self.real.anonymous_rights(path)
    }

    fn listen(&self, _listener: Weak<dyn ChangeListener>) {}

    fn session(&self) -> watch::Receiver<Session> {
        self.real.session()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn create_like<'a>(&'a self, path: &'a str, _: &'a str) -> Response<'a, ()> {
        self.create(path, Bytes::new())
    }

    fn restrict_like<'a>(&'a self, _: &'a str, _: &'a str) -> Response<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn created_at_ms<'a>(&'a self, path: &'a str) -> Response<'a, Option<u64>> {
        self.real.created_at_ms(path)
    }

    fn children_changed<'a>(&'a self, path: &'a str) -> Response<'a, Option<ChangeId>> {
        self.real.children_changed(path)
    }

    fn has_had_children<'a>(&'a self, path: &'a str) -> Response<'a, bool> {
        self.real.has_had_children(path)
    }

    fn grant_anonymous<'a>(&'a self, _: &'a str, _: &'a [Right]) -> Response<'a, ()> {
        unsupported()
    }

    fn let_services_write<'a>(&'a self, _: &'a str, _: bool) -> Response<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn cached(&self) -> Option<SharedRegistry> {
        None
    }
}

fn unsupported<'a, T>() -> Response<'a, T> {
    Box::pin(async {
        Err(RegistryError::Invalid { reason: "a plan only adds and changes entries".to_owned() })
    })
}
