//! The snapshot file format and its atomic replacement. All functions block.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Read},
    path::Path,
    time::Duration,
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
    let (mut nodes, overlay) = match decode(&existing, registry) {
        Ok(contents) => (contents.nodes, changed),
        Err(_) if existing.is_empty() || existing.starts_with(HEAD.as_bytes()) => (BTreeMap::new(), adopted),
        Err(_) => {
            return Err(io::Error::other(
                "the existing file is not a registry snapshot; choose another path",
            ));
        }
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
        serde_json::from_slice(bytes).map_err(|error| format!("not a snapshot: {}", describe(&error)))?;
    if format != FORMAT || schema != SCHEMA {
        return Err(format!("not a snapshot of schema {SCHEMA}"));
    }
    if written_for != registry {
        return Err("it was written for another registry".to_owned());
    }
    let body: Body<'_> =
        serde_json::from_slice(bytes).map_err(|error| format!("damaged: {}", describe(&error)))?;
    let nodes = body.nodes.into_iter().map(|(path, entry)| (path.into_owned(), entry.into_node()));
    Ok(Contents { written_at_ms: body.written_at_ms, nodes: nodes.collect() })
}

/// Omits the value that `serde` quotes in an error of type or range. It has any length, and may be a secret.
fn describe(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if error.is_data() && !message.starts_with("missing field") {
        return format!("unexpected value at line {} column {}", error.line(), error.column());
    }
    message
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
    let prefix = format!("{}.", path.file_name().unwrap_or_default().display());
    remove_abandoned(directory, &prefix);
    // The name is random, because handles in one process, and containers with a shared volume, have equal process IDs.
    let temporary = directory.join(format!("{prefix}{:016x}.tmp", fastrand::u64(..)));
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(&temporary)?;
    if let Err(error) = write(file, contents).and_then(|()| fs::rename(&temporary, path)) {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    // Make the rename durable.
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

fn write(file: File, contents: &SnapshotFile<'_>) -> io::Result<()> {
    let mut file = BufWriter::new(file);
    serde_json::to_writer(&mut file, contents)?;
    file.into_inner()?.sync_all()
}

/// Removes the files `<prefix><hex digits>.tmp` that crashed writers have left behind. If a writer was merely stalled,
/// its rename fails and it retries.
fn remove_abandoned(directory: &Path, prefix: &str) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.strip_prefix(prefix)?.strip_suffix(".tmp"));
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if id.is_some_and(|id| u64::from_str_radix(id, 16).is_ok()) && age() > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Far longer than a write takes.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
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

        // The connect strings are those with which the releases wrote their files.
        let stored = "127.0.0.1:2181/compat-stored";
        for (release, connect, node, data) in [
            ("0.1.0", stored, "/zms/topic/compat-orders", r#"{"schema":1,"cluster":"a"}"#),
            ("0.1.1", stored, "/zms/migration/orders", r#"{"schema":1,"phase":"idle"}"#),
            (
                "0.1.5",
                "127.0.0.1:30685/zmsctl-21",
                "/zms/topic/orders-22#orders-22",
                r#"{"registry":"896@1799464212274","lastEventMs":0}"#,
            ),
        ] {
            let registry = fingerprint(connect);
            let released =
                path_in(&Path::new("../../integration-tests/tests/fixtures").join(release), connect);
            let saved = load(&released, &registry).unwrap();
            assert_eq!(saved.nodes[node].data, data);

            let dir = tempfile::tempdir().unwrap();
            let path = path_in(dir.path(), connect);
            let nodes: Nodes =
                saved.nodes.into_iter().map(|(path, node)| (path.into(), Some(node))).collect();
            save(&path, &registry, saved.written_at_ms, &nodes, &nodes).unwrap();
            assert_eq!(fs::read_to_string(path).unwrap(), fs::read_to_string(released).unwrap());
        }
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
    fn an_error_does_not_quote_the_file() {
        let entry = format!(r#"{HEAD},"schema":1,"registry":"r1","nodes":{{"/x":"password=hunter2"}}}}"#);
        for text in [r#""hunter2""#, r#"{"schema":"hunter2"}"#, &entry] {
            let reason = decode(text.as_bytes(), "r1").unwrap_err();
            assert!(reason.contains("unexpected value at line 1") && !reason.contains("hunter2"), "{reason}");
        }
    }

    #[test]
    fn a_reformatted_snapshot_is_still_updated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        save_one(&path).unwrap();
        let json: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        fs::write(&path, format!("{json:#}")).unwrap();
        let nodes = Nodes::from([("/t/y".into(), Some(node("b", 2)))]);
        save(&path, "r1", 2, &nodes, &nodes).unwrap();
        assert_eq!(load(&path, "r1").unwrap().nodes.into_keys().collect::<Vec<_>>(), ["/t/x", "/t/y"]);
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

    #[test]
    fn concurrent_writers_in_one_process_use_separate_temporary_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..20).for_each(|_| save_one(&path).unwrap()));
            }
        });
        assert_eq!(load(&path, "r1").unwrap().nodes.len(), 1);
    }

    #[test]
    fn a_write_removes_only_abandoned_temporary_files() {
        let dir = tempfile::tempdir().unwrap();
        let same_pid = format!("snapshot.json.{}.tmp", std::process::id());
        let files = [
            (same_pid.as_str(), 0, true),
            ("snapshot.json.00000000000000ff.tmp", 3600, false),
            ("snapshot.json.backup.tmp", 3600, true),
            ("other.json.00000000000000ff.tmp", 3600, true),
        ];
        for (name, age, _) in files {
            let modified = std::time::SystemTime::now() - Duration::from_secs(age);
            File::create(dir.path().join(name)).unwrap().set_modified(modified).unwrap();
        }
        save_one(&dir.path().join("snapshot.json")).unwrap();
        for (name, _, is_kept) in files {
            assert_eq!(dir.path().join(name).exists(), is_kept, "{name}");
        }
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
