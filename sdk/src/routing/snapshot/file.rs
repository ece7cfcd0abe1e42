//! The snapshot file format and its atomic replacement. All functions block.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Read},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, Serializer};
use zms_core::metadata::ChangeId;

use super::Nodes;
use crate::registry::port::Node;

/// The decoded contents of a snapshot file.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// In milliseconds since the Unix epoch.
    pub(super) written_at_ms: u64,
    pub(super) nodes: BTreeMap<String, Node>,
}

/// Reads the snapshot of `registry` at `path`. A missing file is empty. The error says why the file is unusable.
pub(super) fn load(path: &Path, registry: &str) -> Result<Contents, String> {
    let bytes = read(path).map_err(|error| error.to_string())?;
    bytes.map_or_else(|| Ok(Contents::default()), |bytes| decode(&bytes, registry))
}

/// Merges the `changed` nodes into the file, so that processes that share it keep each other's entries. A missing or
/// invalid file gets all `adopted` nodes. Never overwrites a file that is neither a snapshot nor empty.
pub(super) fn save(
    path: &Path,
    registry: &str,
    now_ms: u64,
    adopted: &Nodes,
    changed: &Nodes,
) -> io::Result<()> {
    let existing = read(path)?.unwrap_or_default();
    if !existing.is_empty() && !existing.starts_with(HEAD.as_bytes()) {
        return Err(io::Error::other("the existing file is not a registry snapshot; choose another path"));
    }
    let (mut nodes, overlay) = match decode(&existing, registry) {
        Ok(contents) => (contents.nodes, changed),
        Err(_) => (BTreeMap::new(), adopted),
    };
    for (path, node) in overlay {
        match node {
            Some(node) => drop(nodes.insert(path.to_string(), node.clone())),
            None => drop(nodes.remove(&**path)),
        }
    }
    // With ten thousand topics this is several megabytes.
    drop(existing);
    let (format, schema, nodes) = (FORMAT, SCHEMA, Entries(&nodes));
    replace(path, &SnapshotFile { format, schema, registry, written_at_ms: now_ms, nodes })
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(io::Error::other("the file is too large for a registry snapshot"));
    }
    Ok(Some(bytes))
}

fn decode(bytes: &[u8], registry: &str) -> Result<Contents, String> {
    let Head { format, schema, registry: written_for } =
        serde_json::from_slice(bytes).map_err(|error| format!("not a snapshot: {error}"))?;
    if format != FORMAT || schema != SCHEMA {
        return Err(format!("not a snapshot of schema {SCHEMA}"));
    }
    if written_for != registry {
        return Err("it was written for another registry".to_owned());
    }
    let body: Body<'_> = serde_json::from_slice(bytes).map_err(|error| format!("damaged: {error}"))?;
    let nodes = body.nodes.into_iter().map(|(path, entry)| (path.into_owned(), entry.into_node()));
    Ok(Contents { written_at_ms: body.written_at_ms, nodes: nodes.collect() })
}

/// The file as written. The field order makes it start with [`HEAD`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SnapshotFile<'a> {
    format: &'a str,
    schema: u64,
    registry: &'a str,
    written_at_ms: u64,
    nodes: Entries<'a>,
}

/// Serializes nodes without building a second map.
struct Entries<'a>(&'a BTreeMap<String, Node>);

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(path, node)| (path, Entry::of(node))))
    }
}

/// The fields that are decoded once the header has been checked.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    written_at_ms: u64,
    #[serde(borrow)]
    nodes: BTreeMap<Cow<'a, str>, Entry<'a>>,
}

/// The fields that identify the format and the registry.
#[derive(Deserialize)]
struct Head {
    format: String,
    schema: u64,
    registry: String,
}

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    data: Cow<'a, str>,
    version: i32,
    changed: i64,
}

impl<'a> Entry<'a> {
    /// Replaces invalid UTF-8 with U+FFFD, as the metadata codecs do.
    fn of(node: &'a Node) -> Self {
        Self { data: String::from_utf8_lossy(&node.data), version: node.version, changed: node.changed.0 }
    }

    fn into_node(self) -> Node {
        let Self { data, version, changed } = self;
        Node { data: data.into_owned().into(), version, changed: ChangeId(changed) }
    }
}

/// Replaces the file atomically: a crash leaves either the old or the new contents.
fn replace(path: &Path, contents: &SnapshotFile<'_>) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    let temporary = temporary_name(path);
    let written = write_new(&temporary, contents).and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written?;
    sync_directory(directory)
}

/// Returns a temporary path that is unique to this process.
fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    path.with_file_name(name)
}

fn write_new(path: &Path, contents: &SnapshotFile<'_>) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = BufWriter::new(options.open(path)?);
    serde_json::to_writer(&mut file, contents)?;
    file.into_inner()?.sync_all()
}

/// Makes the rename durable.
fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

const FORMAT: &str = "zms-registry-snapshot";
const HEAD: &str = r#"{"format":"zms-registry-snapshot""#;
const SCHEMA: u64 = 1;
const MAX_BYTES: u64 = 64 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn node(data: &str, changed: i64) -> Node {
        Node { data: data.to_owned().into(), version: 3, changed: ChangeId(changed) }
    }

    fn save_one(path: &Path) -> io::Result<()> {
        let nodes = Nodes::from([("/t/x".into(), Some(node("a", 1)))]);
        save(path, "r1", 1, &nodes, &nodes)
    }

    #[test]
    fn a_file_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        let written = node("a=\"1\"\r\n\\u00e9 é", i64::MAX);
        let nodes = Nodes::from([("/t/x".into(), Some(written.clone()))]);
        save(&path, "r1", 7, &nodes, &nodes).unwrap();
        let saved = load(&path, "r1").unwrap();
        assert_eq!((saved.written_at_ms, saved.nodes), (7, BTreeMap::from([("/t/x".to_owned(), written)])));
    }

    #[test]
    fn a_released_snapshot_is_found_read_and_written_unchanged() {
        use super::super::path::{fingerprint, path_in};

        // The connect string with which version 0.1.0 wrote the file.
        let connect = "127.0.0.1:2181/compat-stored";
        let (released, registry) =
            (path_in(Path::new("tests/fixtures/0.1.0"), connect), fingerprint(connect));
        let saved = load(&released, &registry).unwrap();
        assert_eq!(saved.nodes["/zms/topic/compat-orders"].data, r#"{"schema":1,"cluster":"a"}"#);

        let dir = tempfile::tempdir().unwrap();
        let path = path_in(dir.path(), connect);
        let nodes: Nodes = saved.nodes.into_iter().map(|(path, node)| (path.into(), Some(node))).collect();
        save(&path, &registry, saved.written_at_ms, &nodes, &nodes).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), fs::read_to_string(released).unwrap());
    }

    #[test]
    fn damaged_and_foreign_files_are_ignored_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        assert!(load(&path, "r1").unwrap().nodes.is_empty());

        save_one(&path).unwrap();
        assert_eq!(load(&path, "r2").unwrap_err(), "it was written for another registry");

        let bytes = fs::read(&path).unwrap();
        for end in [0, 1, HEAD.len(), bytes.len() - 1] {
            fs::write(&path, &bytes[..end]).unwrap();
            load(&path, "r1").unwrap_err();
        }
        for text in ["{}", "[]", "null", r#"{"format":"zms-registry-snapshot","schema":2}"#] {
            fs::write(&path, text).unwrap();
            load(&path, "r1").unwrap_err();
        }
        let node = r#"{"format":"zms-registry-snapshot","schema":1,"registry":"r1","writtenAtMs":1,"nodes":{"/x":{}}}"#;
        fs::write(&path, node).unwrap();
        assert!(load(&path, "r1").unwrap_err().starts_with("damaged: missing field"));
    }

    #[test]
    fn a_damaged_snapshot_is_replaced_but_an_unrelated_file_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        fs::write(&path, format!("{HEAD},\"schema\":1,")).unwrap();
        save_one(&path).unwrap();
        assert_eq!(load(&path, "r1").unwrap().nodes.len(), 1);

        fs::write(&path, "important").unwrap();
        assert!(save_one(&path).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"important");
    }

    #[cfg(unix)]
    #[test]
    fn the_file_is_private_and_no_temporary_file_remains() {
        use std::os::unix::fs::PermissionsExt;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        save_one(&path).unwrap();
        save_one(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
