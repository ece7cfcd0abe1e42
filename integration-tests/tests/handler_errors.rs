//! The compiler's errors for a handler that does not fit its method.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use zms_integration_tests::{documents::project, programs::profile_directory};

fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Compiles a call against the newest build of the SDK, and returns the compiler's output.
fn compile(call: &str) -> String {
    // Each build of a package has a directory of its own.
    let builds = entries(profile_directory().join("build")).flat_map(entries);
    let outputs: Vec<_> = builds.map(|build| build.join("out")).collect();
    let sdk = outputs
        .iter()
        .flat_map(entries)
        .filter(|file| file.file_name().unwrap().to_string_lossy().starts_with("libzms_sdk-"))
        .filter(|file| file.extension().is_some_and(|it| it == "rlib"))
        .max_by_key(|file| file.metadata().unwrap().modified().unwrap())
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    let source = format!(
        "use zms_sdk::{{Delivery, Json, Zms, consumer::Batch}};
        pub async fn start(zms: Zms) -> Result<(), Box<dyn std::error::Error>> {{
            let _subscription = zms.subscribe(\"billing\").{call}.await?;
            Ok(())
        }}"
    );
    fs::write(directory.path().join("service.rs"), source).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "-Awarnings"]);
    rustc.args(outputs.iter().map(|output| format!("-Ldependency={}", output.display())));
    rustc.arg(format!("--extern=zms_sdk={}", sdk.with_extension("rmeta").display()));
    rustc.arg(directory.path().join("service.rs")).arg("--out-dir").arg(directory.path());
    // The errors quote the SDK's source, whose paths are relative to the workspace.
    String::from_utf8(rustc.current_dir(project()).output().unwrap().stderr).unwrap()
}

#[test]
fn a_wrong_handler_gets_one_error_that_names_the_right_method() {
    assert_eq!(compile("handle(|_: Delivery| async {})"), "");
    for (call, advice) in [
        ("handle(|_: Delivery| ())", "`handle_blocking`"),
        ("handle(|_: Batch| async {})", "`handle_batch`"),
        // A library cannot add advice to the error about the number of arguments.
        ("handle(|_: u32, _: Delivery| async {})", "expected to take 1 argument"),
        ("handle(|_: Delivery| async { true })", "`Outcome`"),
        ("handle_blocking(|_: Delivery| Err::<(), u8>(1))", "`Box<dyn Error + Send + Sync>`"),
        ("handle_blocking(|_: Delivery| async {})", "`handle`"),
        ("handle_blocking(|_: Batch| ())", "`handle_batch_blocking`"),
        ("handle_json(|_: u32, _: Delivery| ())", "`handle_blocking`"),
        ("handle_batch(9, |_: Batch| ())", "`handle_batch_blocking`"),
        ("handle_batch(9, |_: Delivery| async {})", "`handle`"),
        ("handle_batch_blocking(9, |_: Batch| async {})", "`handle_batch`"),
        ("handle_batch_blocking(9, |_: Delivery| ())", "`handle_blocking`"),
    ] {
        let errors = compile(call);
        assert!(errors.contains("due to 1 previous error") && errors.contains(advice), "{call}:\n{errors}");
    }
}

#[test]
fn a_wrong_handler_with_a_state_gets_advice() {
    assert_eq!(compile("state(7_u8).handle(async |state, number: Json<u8>, _| _ = state + *number)"), "");
    for (handler, advice) in [
        ("async |_, _: u8, _| ()", "take `Json<u8>` for JSON"),
        ("async |_: Json<u8>, _| ()", "expected to take 3 arguments"),
        ("async move |_, _: (), _| drop(zms.clone())", "Move what a closure captures into the `state`"),
    ] {
        let errors = compile(&format!("state(7_u8).handle({handler})"));
        assert!(errors.contains(advice), "{handler}:\n{errors}");
    }
}
