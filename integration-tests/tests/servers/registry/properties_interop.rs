//! Java's own `java.util.Properties` and the SDK read and write the same nodes.
//!
//! Each test sends all its requests to one JVM. Running the source file needs a JDK.

use std::{collections::BTreeMap, fmt::Write as _, path::Path, process::Command};

use zms_integration_tests::child::feed;
use zms_sdk::admin::{ClusterMeta, Format};

type Entries = BTreeMap<String, String>;

const PATH: &str = "/zms/cluster/a";
/// The prefix of keys that a cluster entry passes through unchanged, which exposes the whole syntax.
const PREFIX: &str = "properties.";

/// Keys and values that a careless reader or writer changes.
const TRICKY: &[&str] = &[
    "plain",
    " leading",
    "trailing ",
    "\tleading tab",
    "\x0cform feed",
    "a=b",
    "=a",
    ":a",
    "a:b",
    "#a",
    "!a",
    "a#b",
    "back\\slash",
    "end\\",
    "\\",
    "\\\\",
    "\\u0041",
    "\\n",
    "new\nline",
    "car\rriage",
    "crlf\r\nend\r\n",
    "中文",
    "é",
    "😀",
    "\u{a0}no-break",
    "\u{3000}ideographic",
    "\u{feff}mark",
    "nul\0",
    "\u{85}next line",
    "\u{7f}",
    "h1:9092,h2:9092",
    "${env:KAFKA_PW}",
    "org.apache.kafka.Module required username=\"u\" password=\"p\\\\q\";",
    "{\"a\":1}",
    "a  b",
    "%20+",
];

/// Fragments in which every syntactically significant character is frequent.
const FRAGMENTS: &[&[u8]] = &[
    b"properties.",
    b"properties.k",
    b"\nproperties.a",
    b"=",
    b":",
    b" ",
    b"\\",
    b"\\\\",
    b"\n",
    b"\r",
    b"\r\n",
    b"\\\n",
    b"\t",
    b"\x0c",
    b"#",
    b"!",
    b"\\u0041",
    b"\\ud83d\\ude00",
    b"\\ud83d",
    b"\\u00",
    b"\\n",
    b"v",
    b"\xe4\xb8\xad",
    b"\xff",
    b"\xe3\x80\x80",
    b"\0",
];

#[test]
fn java_reads_what_the_sdk_writes() {
    let written: Vec<Entries> = TRICKY
        .iter()
        .map(|key| TRICKY.iter().map(|value| (format!("{value}{key}"), (*value).to_owned())).collect())
        .collect();
    let requests: Vec<String> = written.iter().map(|entries| load(&encode(entries))).collect();
    for (entries, response) in written.iter().zip(ask_java(&requests)) {
        assert_eq!(java_entries(&response).as_ref(), Some(entries));
    }
}

#[test]
fn the_sdk_reads_what_java_writes() {
    let entries: Entries = TRICKY.iter().map(|value| ((*value).to_owned(), (*value).to_owned())).collect();
    let words: Vec<String> = entries
        .iter()
        .map(|(key, value)| format!("{}={}", hex(format!("{PREFIX}{key}")), hex(value)))
        .collect();
    for response in ask_java(&[format!("store {}", words.join(" ")), format!("escape {}", words.join(" "))]) {
        assert_eq!(sdk_entries(&unhex(&response)).as_ref(), Some(&entries));
    }
}

#[test]
fn java_and_the_sdk_parse_random_text_alike() {
    let texts: Vec<Vec<u8>> = texts(3000).collect();
    let requests: Vec<String> = texts.iter().map(|text| load(text)).collect();
    let mut refused = 0;
    for (text, response) in texts.iter().zip(ask_java(&requests)) {
        let read = java_entries(&response);
        refused += usize::from(read.is_none());
        assert_eq!(sdk_entries(text), read, "{:?}", String::from_utf8_lossy(text));
    }
    assert!(refused > 0 && refused < texts.len() / 2, "{refused} rejected: the texts must cover both cases");
}

#[test]
fn rewrite_preserves_the_other_entries_for_java() {
    let mut requests = Vec::new();
    for text in texts(1500) {
        let Ok(Some(mut meta)) = ClusterMeta::parse(PATH, &text) else { continue };
        meta.properties.insert("k".to_owned(), " new\\value".to_owned());
        requests.push(load(&text));
        requests.push(load(&meta.encode()));
    }
    let responses = ask_java(&requests);
    assert!(responses.len() > 1000, "only {} texts could be read", responses.len() / 2);
    for pair in responses.chunks(2) {
        let mut expected = java_entries(&pair[0]).expect("the SDK read it");
        expected.insert("k".to_owned(), " new\\value".to_owned());
        assert_eq!(java_entries(&pair[1]), Some(expected));
    }
}

/// Sends the requests to one JVM, and returns its responses.
fn ask_java(requests: &[String]) -> Vec<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java/PropertiesInterop.java");
    let mut java = Command::new("java");
    java.args(["-Xmx128m", "-XX:+UseSerialGC"]).arg(source);
    let output = feed(&mut java, &requests.join("\n")).expect(0).stdout;
    let responses: Vec<String> = output.lines().map(str::to_owned).collect();
    assert_eq!(responses.len(), requests.len());
    responses
}

/// Returns a fixed sequence of random texts made of the fragments.
fn texts(count: usize) -> impl Iterator<Item = Vec<u8>> {
    let mut state = 0x2545_F491_4F6C_DD1D_u64;
    let mut random = move |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % below as u64).expect("below a usize")
    };
    (0..count).map(move |_| {
        let length = 1 + random(14);
        let mut text = b"x=y\n".to_vec();
        (0..length).for_each(|_| text.extend_from_slice(FRAGMENTS[random(FRAGMENTS.len())]));
        text
    })
}

fn encode(entries: &Entries) -> Vec<u8> {
    let mut meta = ClusterMeta::new(PATH, Format::Properties, "h:9092");
    meta.properties.clone_from(entries);
    meta.encode().to_vec()
}

/// Returns the entries that the SDK reads, or `None` if it rejects the text.
fn sdk_entries(text: &[u8]) -> Option<Entries> {
    ClusterMeta::parse(PATH, text).ok().map(|meta| meta.expect("the text is not blank").properties)
}

/// Returns the entries in Java's response, or `None` if it rejected the text.
fn java_entries(response: &str) -> Option<Entries> {
    if response == "refused" {
        return None;
    }
    let entry = |word: &str| {
        let (key, value) = word.split_once('=').expect("an entry");
        let text = |hex| String::from_utf8(unhex(hex)).expect("UTF-8");
        let key = text(key).strip_prefix(PREFIX).filter(|key| !key.is_empty())?.to_owned();
        Some((key, text(value)))
    };
    Some(response.split_whitespace().filter_map(entry).collect())
}

fn load(data: &[u8]) -> String {
    format!("load {}", hex(data))
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

fn unhex(hex: &str) -> Vec<u8> {
    let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
    (0..hex.len()).step_by(2).map(digits).collect()
}
