//! The snapshot's file: its format, and its replacement in one step. Blocking.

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

/// What a snapshot holds, and since when.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// In milliseconds since the Unix epoch.
    pub(super) written_at_ms: u64,
    pub(super) nodes: BTreeMap<String, Node>,
}

/// What a file turned out to be.
#[derive(Debug)]
pub(super) enum Loaded {
    /// There is none.
    Absent,
    /// It is not a snapshot of this registry that this SDK understands: why.
    Ignored(String),
    Contents(Contents),
}

/// What one process has to write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    /// All that it adopted, for a file that has to be begun anew.
    pub(super) adopted: &'a Nodes,
    /// What it adopted since it last wrote.
    pub(super) news: &'a Nodes,
}

/// Reads the snapshot of `registry` at `path`.
pub(super) fn load(path: &Path, registry: &str) -> Loaded {
    match read(path) {
        Ok(Some(bytes)) => decode(&bytes, registry).map_or_else(Loaded::Ignored, Loaded::Contents),
        Ok(None) => Loaded::Absent,
        Err(error) => Loaded::Ignored(error.to_string()),
    }
}

/// Writes the news over what the file holds of the same registry, so that processes which share it keep one another's
/// entries. A file that no SDK wrote is never overwritten.
pub(super) fn save(path: &Path, registry: &str, now_ms: u64, change: Change<'_>) -> io::Result<()> {
    let existing = read(path)?.unwrap_or_default();
    if !is_ours(&existing) {
        return Err(io::Error::other("the file there is not a registry snapshot; choose another path"));
    }
    let (mut nodes, over_it) = match decode(&existing, registry) {
        Ok(contents) => (contents.nodes, change.news),
        Err(_) => (BTreeMap::new(), change.adopted),
    };
    for (path, node) in over_it {
        match node {
            Some(node) => drop(nodes.insert(path.to_string(), node.clone())),
            None => drop(nodes.remove(&**path)),
        }
    }
    // Ten thousand topics make megabytes of each of these.
    drop(existing);
    let (format, schema, nodes) = (FORMAT, SCHEMA, Entries(&nodes));
    replace(path, &Whole { format, schema, registry, written_at_ms: now_ms, nodes })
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

/// An empty file stands for one that is yet to be written.
fn is_ours(bytes: &[u8]) -> bool {
    bytes.is_empty() || bytes.starts_with(HEAD.as_bytes())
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

/// The file: begins with [`HEAD`], whatever else is in it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Whole<'a> {
    format: &'a str,
    schema: u64,
    registry: &'a str,
    written_at_ms: u64,
    nodes: Entries<'a>,
}

/// Nodes, made into entries one by one.
struct Entries<'a>(&'a BTreeMap<String, Node>);

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(path, node)| (path, Entry::of(node))))
    }
}

/// What is read of the file once its head is understood.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    written_at_ms: u64,
    #[serde(borrow)]
    nodes: BTreeMap<Cow<'a, str>, Entry<'a>>,
}

/// What says whether the rest can be understood.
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
    /// Bytes that are not UTF-8 are kept as the codecs read them: as U+FFFD.
    fn of(node: &'a Node) -> Self {
        Self { data: String::from_utf8_lossy(&node.data), version: node.version, changed: node.changed.0 }
    }

    fn into_node(self) -> Node {
        let Self { data, version, changed } = self;
        Node { data: data.into_owned().into(), version, changed: ChangeId(changed) }
    }
}

/// A crash at any point leaves the old file or the new one, whole.
fn replace(path: &Path, whole: &Whole<'_>) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    let temporary = temporary_name(path);
    let written = write_new(&temporary, whole).and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        // What is left of it would never be looked at again.
        let _ = fs::remove_file(&temporary);
    }
    written?;
    sync_directory(directory)
}

/// Two processes never share it.
fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    path.with_file_name(name)
}

fn write_new(path: &Path, whole: &Whole<'_>) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = BufWriter::new(options.open(path)?);
    serde_json::to_writer(&mut file, whole)?;
    file.into_inner()?.sync_all()
}

/// The rename itself lies in the directory.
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
        save(path, "r1", 1, Change { adopted: &nodes, news: &nodes })
    }

    fn ignored(path: &Path, registry: &str) -> String {
        match load(path, registry) {
            Loaded::Ignored(reason) => reason,
            other => panic!("should be ignored: {other:?}"),
        }
    }

    #[test]
    fn a_file_reads_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        let written = node("a=\"1\"\r\n\\u00e9 é", i64::MAX);
        let nodes = Nodes::from([("/t/x".into(), Some(written.clone()))]);
        save(&path, "r1", 7, Change { adopted: &nodes, news: &nodes }).unwrap();
        let Loaded::Contents(saved) = load(&path, "r1") else { panic!("it is not understood") };
        assert_eq!((saved.written_at_ms, saved.nodes), (7, BTreeMap::from([("/t/x".to_owned(), written)])));
    }

    #[test]
    fn a_released_snapshot_is_found_read_and_written_unchanged() {
        use super::super::path::{fingerprint, path_in};

        // The connect string with which version 0.1.0 wrote the file.
        let connect = "127.0.0.1:2181/compat-stored";
        let (released, registry) =
            (path_in(Path::new("tests/fixtures/0.1.0"), connect), fingerprint(connect));
        let Loaded::Contents(saved) = load(&released, &registry) else { panic!("it is not understood") };
        assert_eq!(saved.nodes["/zms/topic/compat-orders"].data, r#"{"schema":1,"cluster":"a"}"#);

        let dir = tempfile::tempdir().unwrap();
        let path = path_in(dir.path(), connect);
        let nodes: Nodes = saved.nodes.into_iter().map(|(path, node)| (path.into(), Some(node))).collect();
        save(&path, &registry, saved.written_at_ms, Change { adopted: &nodes, news: &nodes }).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), fs::read_to_string(released).unwrap());
    }

    #[test]
    fn damaged_and_foreign_files_are_ignored_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        assert!(matches!(load(&path, "r1"), Loaded::Absent));

        save_one(&path).unwrap();
        assert_eq!(ignored(&path, "r2"), "it was written for another registry");

        let bytes = fs::read(&path).unwrap();
        for end in [0, 1, HEAD.len(), bytes.len() - 1] {
            fs::write(&path, &bytes[..end]).unwrap();
            ignored(&path, "r1");
        }
        for text in ["{}", "[]", "null", r#"{"format":"zms-registry-snapshot","schema":2}"#] {
            fs::write(&path, text).unwrap();
            ignored(&path, "r1");
        }
        let node = r#"{"format":"zms-registry-snapshot","schema":1,"registry":"r1","writtenAtMs":1,"nodes":{"/x":{}}}"#;
        fs::write(&path, node).unwrap();
        assert!(ignored(&path, "r1").starts_with("damaged: missing field"));
    }

    #[test]
    fn a_damaged_snapshot_is_replaced_and_somebody_elses_file_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        fs::write(&path, format!("{HEAD},\"schema\":1,")).unwrap();
        save_one(&path).unwrap();
        assert!(matches!(load(&path, "r1"), Loaded::Contents(_)));

        fs::write(&path, "important").unwrap();
        assert!(save_one(&path).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"important");
    }

    #[cfg(unix)]
    #[test]
    fn only_the_owner_may_read_it_and_nothing_else_is_left_behind() {
        use std::os::unix::fs::PermissionsExt;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.json");
        save_one(&path).unwrap();
        save_one(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
