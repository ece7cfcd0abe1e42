//! The result of a child process.

use std::process::Output;

use serde_json::Value;

/// The exit code and the output of a command.
#[derive(Debug)]
pub struct Exited {
    /// The exit code.
    pub code: i32,
    /// The standard output, if it was piped.
    pub stdout: String,
    /// The standard error, if it was piped.
    pub stderr: String,
}

impl Exited {
    /// Fails the test if the process has panicked or was ended by a signal.
    #[track_caller]
    pub(super) fn of(Output { status, stdout, stderr }: Output) -> Self {
        let Some(code) = status.code() else {
            panic!("ended by {status}: {}", String::from_utf8_lossy(&stderr));
        };
        let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
        let exited = Self { code, stdout: text(stdout), stderr: text(stderr) };
        assert!(!exited.stderr.contains("panicked"), "{exited:?}");
        exited
    }

    /// Asserts that the exit code is `code`.
    #[track_caller]
    #[allow(clippy::return_self_not_must_use, reason = "many tests check only the exit code")]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{self:?}");
        self
    }

    /// Parses stdout as one JSON value.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Parses each line of stdout as JSON.
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {self:?}"));
        self.stdout.lines().map(parse).collect()
    }
}
