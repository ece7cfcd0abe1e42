//! Loads the input as a registry snapshot, and saves a node into it.
#![no_main]

#[path = "../../../sdk/client/src/routing/snapshot/file.rs"]
mod file;

/// Stands in for the SDK's module, which `file` imports.
mod registry {
    pub(crate) use zms_sdk_client::registry::port;
}

use std::{collections::BTreeMap, fs, sync::Arc};

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use zms_core::metadata::ChangeId;
use zms_fuzz::{SECRET, assert_one_line, temporary_file};
use zms_sdk_client::registry::port::Node;

type Nodes = BTreeMap<Arc<str>, Option<Node>>;

const REGISTRY: &str = "r1";
const CHANGED: &str = "/zms/topic/changed";

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    let path = temporary_file();
    fs::write(&path, data).expect("a writable temporary directory");
    let loaded = file::load(&path, REGISTRY);
    if let Err(reason) = &loaded {
        assert_one_line(reason, 256);
        assert!(!reason.contains(SECRET), "quotes the file: {reason}");
    }

    let node = Node { data: "clusterName=a".into(), version: 1, changed: ChangeId(2) };
    let changed = Nodes::from([(CHANGED.into(), Some(node.clone()))]);
    if let Err(error) = file::save(&path, REGISTRY, 7, &changed, &changed) {
        assert!(loaded.is_err(), "a snapshot that is in use cannot be updated: {error}");
        assert_eq!(fs::read(&path).expect("the file"), data, "changed an unrelated file");
        return;
    }
    let mut expected = loaded.unwrap_or_default().nodes;
    expected.insert(CHANGED.to_owned(), node);
    let saved = file::load(&path, REGISTRY).expect("a saved snapshot loads");
    assert_eq!((saved.written_at_ms, saved.nodes), (7, expected));
    assert!(fs::metadata(&path).expect("the file").len() <= data.len() as u64 + 256);
});
