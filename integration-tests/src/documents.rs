//! Extracts command lines from the manual, so that each program can test that it still accepts them.

use std::fs;
use std::path::{Path, PathBuf};

/// A command line in a document.
#[derive(Debug, Clone)]
pub struct Line {
    /// The document and line number.
    pub place: String,
    /// The program and its arguments, split as by a shell. Placeholders are replaced with `x`.
    pub words: Vec<String>,
    /// Whether it is inline code, which may name a command without its arguments.
    pub is_mention: bool,
}

/// Shell operators that end a command.
const OPERATORS: [&str; 6] = ["|", "||", "&&", "&", ";", ">"];

/// Returns every documented command line of `program`: `zmsctl`, `./dev` or `cargo`.
///
/// # Panics
/// If a document cannot be read or has invalid shell syntax.
pub fn command_lines(program: &str) -> Vec<Line> {
    let names = document_names();
    let lines = names.iter().flat_map(|name| {
        let document = Document { name, text: &read(name) };
        document.codes().into_iter().flat_map(Code::commands).collect::<Vec<_>>()
    });
    lines.filter(|line| line.words[0] == program).collect()
}

/// Returns the place and name of each option that a document mentions by itself, such as `--plan`.
///
/// # Panics
/// If the document cannot be read.
pub fn options(document: &str) -> Vec<(String, String)> {
    let document = Document { name: document, text: &read(document) };
    let mentions = document.codes().into_iter().filter(|code| code.is_mention && code.text.starts_with("--"));
    let first = |text: &str| text.split([' ', '=']).next().unwrap_or_default().to_owned();
    mentions.map(|code| (code.place, first(&code.text))).collect()
}

/// Returns the `sh` blocks of a document.
///
/// # Panics
/// If the document cannot be read.
pub fn scripts(document: &str) -> Vec<String> {
    let document = Document { name: document, text: &read(document) };
    document.codes().into_iter().filter(|code| !code.is_mention).map(|code| code.text).collect()
}

/// Returns the root of the repository.
pub fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the paths of the manual's pages, relative to the root of the repository.
fn document_names() -> Vec<String> {
    let pages = fs::read_dir(project().join("docs")).expect("the manual is readable").flatten();
    let pages = pages.filter(|page| page.path().is_file());
    let pages = pages.map(|page| format!("docs/{}", page.file_name().display()));
    ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"].map(str::to_owned).into_iter().chain(pages).collect()
}

fn read(document: &str) -> String {
    fs::read_to_string(project().join(document)).unwrap_or_else(|error| panic!("{document}: {error}"))
}

struct Document<'a> {
    name: &'a str,
    text: &'a str,
}

/// A code block or inline code.
struct Code {
    place: String,
    text: String,
    is_mention: bool,
}

impl Document<'_> {
    /// Returns the `sh` blocks and all inline code.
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
        // Other inline code need not be valid shell syntax.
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

/// Splits a line into its commands, including those in `$(..)`.
fn commands(words: &[String]) -> Vec<Vec<String>> {
    let inner = words.iter().filter_map(|word| word.strip_prefix("$(")?.strip_suffix(')'));
    let inner = inner.flat_map(|line| commands(&shlex::split(line).unwrap_or_default()));
    let outer = words.split(|word| OPERATORS.contains(&word.as_str()));
    let outer = outer
        .filter(|words| !words.is_empty())
        .map(|words| words.iter().map(|it| fill_placeholders(it)).collect());
    inner.chain(outer).collect()
}

/// Replaces the placeholders `<name>` and `…` with `x`.
fn fill_placeholders(word: &str) -> String {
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
    fn commands_are_found_in_blocks_and_inline() {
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
    fn documented_dev_commands_exist() {
        let help = output(Command::new("./dev").arg("help"));
        let lines = command_lines("./dev");
        assert!(lines.len() > 20, "{lines:?}");
        for Line { place, words, .. } in lines {
            let command = words.get(1).map_or("help", String::as_str);
            assert!(help.contains(&format!("\n  {command} ")), "{place}: ./dev {command}");
        }
    }

    #[test]
    fn documented_cargo_targets_exist() {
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
    fn links_lead_to_existing_files_and_headings() {
        let anchor = |heading: &str| {
            let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            kept.collect::<String>().to_lowercase().replace(' ', "-")
        };
        for name in document_names() {
            let (source, text) = (project().join(&name), read(&name));
            let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
            for link in links.filter(|link| !link.starts_with("https://")) {
                let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() { source.clone() } else { source.with_file_name(file) };
                assert!(target.exists(), "{name}: {link}");
                if !fragment.is_empty() {
                    let page = fs::read_to_string(target).unwrap();
                    let mut headings = page.lines().filter(|line| line.starts_with('#'));
                    assert!(
                        headings.any(|line| anchor(line.trim_start_matches('#')) == fragment),
                        "{name}: {link}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_documented_service_is_the_quickstart_example() {
        let (page, example) = (read("docs/getting-started.md"), read("examples/quickstart.rs"));
        let code = example.split_once("\n\n").expect("an introduction, then code").1;
        assert!(page.contains(&format!("```rust,no_run\n{code}```")), "they differ");
    }
}
