//! Drives headless Chromium through `chromedriver`.

use std::{
    env,
    io::{self, Write},
    path::PathBuf,
    process::{Command, Stdio},
    thread,
};

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{
        Background,
        http::{POLL, send},
    },
    wait::{TIMEOUT, retry},
};

pub(super) const TAB: &str = "\u{E004}";
pub(super) const ENTER: &str = "\u{E007}";

pub(super) struct Browser {
    port: u16,
    session: String,
    _driver: Background,
}

impl Browser {
    /// Returns `None` if the browser is not installed, unless `ZMS_REQUIRE_SERVICES=1` makes that an error.
    pub(super) fn start() -> Option<Self> {
        let (Some(chromium), Some(driver)) =
            (find(&["chromium", "chromium-browser"]), find(&["chromedriver"]))
        else {
            let reason = "`chromium` or `chromedriver` is not on the PATH";
            assert_ne!(
                env::var("ZMS_REQUIRE_SERVICES").as_deref(),
                Ok("1"),
                "ZMS_REQUIRE_SERVICES=1, but {reason}"
            );
            // Bypass the test output capture, so that the skip is visible.
            let _ =
                writeln!(io::stderr(), "skipped {}: {reason}", thread::current().name().unwrap_or("a test"));
            return None;
        };
        let mut driver = Command::new(driver);
        let mut driver =
            Background::start(driver.arg("--port=0").stdout(Stdio::piped()).stderr(Stdio::null()));
        let started = driver.stdout_lines().await_containing("successfully on port ");
        let port = started.trim_end_matches('.').rsplit(' ').next().unwrap().parse().unwrap();

        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--window-size=1280,900",
        ];
        if rustix::process::geteuid().is_root() {
            args.push("--no-sandbox");
        }
        let options = json!({ "goog:chromeOptions": { "binary": chromium, "args": args }, "goog:loggingPrefs": { "browser": "WARNING" } });
        let session = post(port, "/session", &json!({ "capabilities": { "alwaysMatch": options } }));
        Some(Self {
            port,
            session: format!("/session/{}", session["sessionId"].as_str().unwrap()),
            _driver: driver,
        })
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) -> Value {
        post(self.port, &format!("{}{path}", self.session), body)
    }

    #[track_caller]
    pub(super) fn open(&self, url: &str) {
        self.post("/url", &json!({ "url": url }));
    }

    #[track_caller]
    pub(super) fn evaluate(&self, expression: &str) -> Value {
        self.post("/execute/sync", &json!({ "script": format!("return {expression}"), "args": [] }))
    }

    /// Waits until the visible text of an element that matches `selector` contains `part`.
    #[track_caller]
    pub(super) fn await_text(&self, selector: &str, part: &str) {
        let texts = format!(
            "[...document.querySelectorAll({})].map(it => it.innerText).join('\\n')",
            json!(selector)
        );
        self.await_true(&format!("{texts}.includes({})", json!(part)));
    }

    #[track_caller]
    pub(super) fn await_true(&self, expression: &str) {
        let outcome = retry(TIMEOUT, POLL, || (self.evaluate(expression) == true).then_some(()).ok_or(()));
        assert!(outcome.is_ok(), "{expression} is still false: {}", self.evaluate("document.body.innerText"));
    }

    /// Presses and releases each key.
    #[track_caller]
    pub(super) fn press(&self, keys: &str) {
        let strokes = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key })));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes.collect::<Vec<_>>() });
        self.post("/actions", &json!({ "actions": [keyboard] }));
    }

    /// Presses Tab until an element with this text has the focus, and then Enter.
    #[track_caller]
    pub(super) fn select(&self, text: &str) {
        let has_focus = format!(
            "document.activeElement.matches('a, button, summary') && document.activeElement.innerText.startsWith({})",
            json!(text)
        );
        for _ in 0..200 {
            if self.evaluate(&has_focus) == true {
                return self.press(ENTER);
            }
            self.press(TAB);
        }
        panic!("the keyboard does not reach {text:?}");
    }

    /// Sets the system's colour scheme to `light` or `dark`.
    pub(super) fn prefer(&self, scheme: &str) {
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.post("/goog/cdp/execute", &json!({ "cmd": "Emulation.setEmulatedMedia", "params": features }));
    }

    /// Fails on any exception, failed request or violation of the content security policy.
    #[track_caller]
    pub(super) fn assert_no_errors(&self) {
        assert_eq!(self.post("/se/log", &json!({ "type": "browser" })), json!([]));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Killing the driver would leave Chromium running.
        let _ = send(self.port, &format!("DELETE {}", self.session), "localhost", "");
    }
}

#[track_caller]
fn post(port: u16, path: &str, body: &Value) -> Value {
    let response = send(port, &format!("POST {path}"), "localhost", &body.to_string()).unwrap();
    assert_eq!(response.status, 200, "{path} {body}: {}", response.body);
    response.json()["value"].take()
}

fn find(names: &[&str]) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path)
        .flat_map(|dir| names.iter().map(move |name| dir.join(name)))
        .find(|file| file.is_file())
}
