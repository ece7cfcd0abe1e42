//! The command lines that the documents tell people to type: whoever takes them has a test that it still does.

use std::fs;
use std::path::{Path, PathBuf};

/// A command line in a document.
#[derive(Debug, Clone)]
pub struct Line {
    /// The document, and the number of its line.
    pub place: String,
    /// Program and arguments, as a shell hands them over. Placeholders have the value `x`.
    pub words: Vec<String>,
    /// It stands in a sentence, where it may name a command without its arguments.
    pub is_mention: bool,
}

const DOCUMENTS: [&str; 19] = [
    "README.md",
    "CHANGELOG.md",
    "benchmarks/RESULTS.md",
    "docs/compatibility.md",
    "docs/copy-history.md",
    "docs/design.md",
    "docs/java-migration.md",
    "docs/kafka-acls.md",
    "docs/mixed-groups.md",
    "docs/monitoring.md",
    "docs/operations.md",
    "docs/preflight.md",
    "docs/registry-entries.md",
    "docs/target-topic.md",
    "docs/testing.md",
    "docs/tuning.md",
    "docs/write-fence.md",
    "docs/zms-console.md",
    "docs/zookeeper.md",
];

/// What stands between the commands of one line, or between one and its file.
const OPERATORS: [&str; 6] = ["|", "||", "&&", "&", ";", ">"];

/// All command lines of a program: `zmsctl`, `./dev`, `cargo`.
///
/// # Panics
/// When a document cannot be read, or a line in it is no shell's.
pub fn command_lines(program: &str) -> Vec<Line> {
    let lines = DOCUMENTS.iter().flat_map(|name| {
        let document = Document { name, text: &read(name) };
        document.codes().into_iter().flat_map(Code::commands).collect::<Vec<_>>()
    });
    lines.filter(|line| line.words[0] == program).collect()
}

/// Options that a document names by themselves, such as `--plan`, with their places.
///
/// # Panics
/// When the document cannot be read.
pub fn options(document: &str) -> Vec<(String, String)> {
    let document = Document { name: document, text: &read(document) };
    let mentions = document.codes().into_iter().filter(|code| code.is_mention && code.text.starts_with("--"));
    let first = |text: &str| text.split([' ', '=']).next().unwrap_or_default().to_owned();
    mentions.map(|code| (code.place, first(&code.text))).collect()
}

/// The shell scripts of a document: its blocks marked `sh`.
///
/// # Panics
/// When the document cannot be read.
pub fn scripts(document: &str) -> Vec<String> {
    let document = Document { name: document, text: &read(document) };
    document.codes().into_iter().filter(|code| !code.is_mention).map(|code| code.text).collect()
}

/// The project's top folder.
pub fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(document: &str) -> String {
    fs::read_to_string(project().join(document)).unwrap_or_else(|error| panic!("{document}: {error}"))
}

struct Document<'a> {
    name: &'a str,
    text: &'a str,
}

/// Something set as code.
struct Code {
    place: String,
    text: String,
    is_mention: bool,
}

impl Document<'_> {
    /// Blocks marked `sh`, and all that stands between single backticks.
    fn codes(&self) -> Vec<Code> {
        let (mut codes, mut number) = (Vec::new(), 1);
        for (index, part) in self.text.split("```").enumerate() {
            let begins = number;
            number += part.matches('\n').count();
            let code = |text: &str, line: usize, is_mention| Code {
                place: format!("{}:{line}", self.name),
                text: text.to_owned(),
                is_mention,
            };
            if index % 2 == 1 {
                codes.extend(part.strip_prefix("sh\n").map(|script| code(script, begins, false)));
                continue;
            }
            let mut line = begins;
            for (index, piece) in part.split('`').enumerate() {
                if index % 2 == 1 {
                    codes.push(code(piece, line, true));
                }
                line += piece.matches('\n').count();
            }
        }
        codes
    }
}

impl Code {
    fn commands(self) -> Vec<Line> {
        let Self { place, text, is_mention } = self;
        // Only what is a command is for a shell: `'` may be anything.
        let programs = ["zmsctl", "./dev", "cargo"];
        if is_mention && !programs.iter().any(|program| text.starts_with(program)) {
            return Vec::new();
        }
        let lines = text.replace("\\\n", " ");
        let commands = lines.lines().flat_map(|line| {
            let words = shlex::split(line).unwrap_or_else(|| panic!("{place}: no command line: {line}"));
            commands(&words)
        });
        commands.map(|words| Line { place: place.clone(), words, is_mention }).collect()
    }
}

/// The commands that a line consists of, and those whose output is a word of it.
fn commands(words: &[String]) -> Vec<Vec<String>> {
    let inner = words.iter().filter_map(|word| word.strip_prefix("$(")?.strip_suffix(')'));
    let inner = inner.flat_map(|line| commands(&shlex::split(line).unwrap_or_default()));
    let outer = words.split(|word| OPERATORS.contains(&word.as_str()));
    let outer =
        outer.filter(|words| !words.is_empty()).map(|words| words.iter().map(|it| filled(it)).collect());
    inner.chain(outer).collect()
}

/// `<group>` and `…` stand for what the reader knows.
fn filled(word: &str) -> String {
    let word = word.replace('…', "x");
    match (word.find('<'), word.find('>')) {
        (Some(begin), Some(end)) if begin < end => format!("{}x{}", &word[..begin], &word[end + 1..]),
        _ => word,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::Value;

    use super::*;

    fn output(command: &mut Command) -> String {
        let output = command.current_dir(project()).output().expect("the program is there");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("is text")
    }

    #[test]
    fn commands_are_found_wherever_they_stand() {
        let text = "Type `zmsctl top` or\n```sh\neval \"$(./dev services up)\"   # all\nzmsctl a \\\n  'b c' | jq . && zmsctl <d>\n```\n`zmsctl\ne`";
        let document = Document { name: "d", text };
        let lines: Vec<_> = document.codes().into_iter().flat_map(Code::commands).collect();
        let found: Vec<_> = lines.iter().map(|line| (line.place.as_str(), line.words.join("+"))).collect();
        let expected = [
            ("d:1", "zmsctl+top"),
            ("d:2", "./dev+services+up"),
            ("d:2", "eval+$(./dev services up)"),
            ("d:2", "zmsctl+a+b c"),
            ("d:2", "jq+."),
            ("d:2", "zmsctl+x"),
            ("d:7", "zmsctl"),
            ("d:7", "e"),
        ];
        assert_eq!(found, expected.map(|(place, words)| (place, words.to_owned())));
    }

    #[test]
    fn every_command_of_the_script_is_one_that_it_has() {
        let help = output(Command::new("./dev").arg("help"));
        let lines = command_lines("./dev");
        assert!(lines.len() > 20, "{lines:?}");
        for Line { place, words, .. } in lines {
            let command = words.get(1).map_or("help", String::as_str);
            assert!(help.contains(&format!("\n  {command} ")), "{place}: ./dev {command}");
        }
    }

    #[test]
    fn cargo_is_given_packages_and_programs_that_are_there() {
        let metadata =
            output(Command::new(env!("CARGO")).args(["metadata", "--no-deps", "--format-version=1"]));
        let metadata: Value = serde_json::from_str(&metadata).expect("is JSON");
        let lines = command_lines("cargo");
        assert!(lines.len() > 5, "{lines:?}");
        for Line { place, words, .. } in lines {
            let after = |option: &str| words.iter().skip_while(|word| *word != option).nth(1);
            let packages = metadata["packages"].as_array().expect("a list").iter();
            let meant = |package: &&Value| after("-p").is_none_or(|name| package["name"] == **name);
            let packages: Vec<&Value> = packages.filter(meant).collect();
            assert!(!packages.is_empty(), "{place}: no such package: {words:?}");
            for target in ["--bin", "--bench", "--test"].into_iter().filter_map(after) {
                let mut targets =
                    packages.iter().flat_map(|package| package["targets"].as_array().expect("a list"));
                assert!(targets.any(|it| it["name"] == **target), "{place}: {words:?}");
            }
        }
    }

    #[test]
    fn the_readmes_service_is_the_smallest_example() {
        let (readme, example) = (read("README.md"), read("examples/quickstart.rs"));
        let code = example.split_once("\n\n").expect("an introduction, then code").1;
        assert!(readme.contains(&format!("```rust,no_run\n{code}```")), "they differ");
    }
}
