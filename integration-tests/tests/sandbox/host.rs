//! Linking and using the SDK must not change the behaviour of the rest of the program.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

/// Features that change a crate's behaviour for every user in the program, by prefix.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("serde_json", &["arbitrary_precision", "preserve_order", "raw_value", "float_roundtrip"]),
    ("toml", &["preserve_order", "fast_hash", "unbounded"]),
    ("tracing", &["log", "max_level_", "release_max_level_"]),
    ("log", &["max_level_", "release_max_level_"]),
    ("tokio", &["test-util", "parking_lot", "tracing", "process"]),
    ("rdkafka", &["tracing"]),
    ("rdkafka-sys", &["dynamic-linking", "static-linking", "cmake"]),
    ("libz-sys", &["static", "zlib-ng"]),
    ("rustls", &["ring", "fips", "custom-provider"]),
    ("parking_lot_core", &["deadlock_detection"]),
    ("spawns-core", &["compat", "panic-multiple-global-spawners"]),
    ("zookeeper-client", &["tokio", "smol", "async-global-executor"]),
];

/// Returns the crates that a dependent of the SDK links, with their features. The rest of the workspace has no say.
fn linked_crates(features: &str) -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--package=zms-sdk", "--edges=normal,no-proc-macro", features])
        .args(["--prefix=none", "--format={p}|{f}|"])
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut crates: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        let (name, features) = (line.split(' ').next().unwrap(), line.rsplit('|').nth(1).unwrap());
        crates.entry(name.to_owned()).or_default().extend(features.split(',').map(str::to_owned));
    }
    assert!(crates["serde_json"].contains("std") && crates.contains_key("zms-core"), "{crates:?}");
    crates
}

#[test]
fn no_dependency_feature_changes_a_shared_crate() {
    let crates = linked_crates("--all-features");
    for &(name, prefixes) in FORBIDDEN {
        for feature in crates.get(name).into_iter().flatten() {
            assert!(!prefixes.iter().any(|it| feature.starts_with(it)), "the SDK enables {name}/{feature}");
        }
    }
}

#[test]
fn only_the_features_operator_and_testing_compile_the_operator() {
    let has_operator =
        |features: &str| linked_crates(&format!("--features={features}")).contains_key("zms-sdk-operator");
    assert!(!has_operator("gssapi,oidc,opentelemetry,rocketmq,signal,tower,zookeeper-sasl,zookeeper-tls"));
    assert!(has_operator("operator") && has_operator("testing"));
}

#[test]
fn the_application_parses_its_own_tagged_json() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    #[serde(tag = "type")]
    enum Event {
        Paid { amount: f64 },
    }

    let event: Event = serde_json::from_str(r#"{"type":"Paid","amount":19.99}"#).unwrap();
    assert_eq!(event, Event::Paid { amount: 19.99 });
}

/// With tokio's signal support, every runtime of the program opens a socket for it.
#[test]
fn only_the_feature_signal_enables_signals() {
    let features = "--features=testing,opentelemetry,tower,ssl,zstd,zookeeper-sasl,zookeeper-tls";
    assert!(!linked_crates(features)["tokio"].contains("signal"));
}

/// rustls selects its process-wide crypto provider by the features that are enabled.
#[test]
fn only_zookeeper_tls_links_rustls() {
    let crates = linked_crates("--features=testing,opentelemetry,ssl,zstd,zookeeper-sasl");
    assert!(!crates.contains_key("rustls"));
}

#[cfg(target_os = "linux")]
mod process {
    use std::{
        env,
        ffi::{c_int, c_uint},
        fs, panic, ptr,
    };

    use zms_integration_tests::{
        isolation::is_isolated,
        sandbox::sandbox,
        wait::{TIMEOUT, eventually},
    };
    use zms_sdk::Message;

    #[expect(unsafe_code, reason = "these two functions of the C library have no preconditions")]
    unsafe extern "C" {
        safe fn srand(seed: c_uint);
        safe fn rand() -> c_int;
    }

    #[cfg(feature = "ssl")]
    #[test]
    fn openssl_is_not_freed_at_exit() {
        #[expect(unsafe_code, reason = "OpenSSL only stores the handler")]
        unsafe extern "C" {
            safe fn OPENSSL_atexit(handler: extern "C" fn()) -> c_int;
        }
        extern "C" fn abort() {
            std::process::abort();
        }
        if is_isolated("openssl_is_not_freed_at_exit") {
            tokio::runtime::Runtime::new().unwrap().block_on(send_and_handle());
            assert_eq!(OPENSSL_atexit(abort), 1);
        }
    }

    #[test]
    fn process_wide_state_is_left_alone() {
        if !is_isolated("process_wide_state_is_left_alone") {
            return;
        }
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (settings, hook) = (process_settings(), panic_hook_address());
        let environment: Vec<_> = env::vars_os().collect();
        srand(7);
        let first_random = rand();
        srand(7);

        runtime.block_on(send_and_handle());

        assert_eq!(process_settings(), settings);
        assert_eq!(panic_hook_address(), hook);
        assert!(env::vars_os().eq(environment), "the environment was changed");
        assert!(!tracing::dispatcher::has_been_set());
        assert!(metrics::set_global_recorder(metrics::NoopRecorder).is_ok());
        assert_eq!(rand(), first_random, "the C library's random generator was seeded or used");
    }

    async fn send_and_handle() {
        let sandbox = sandbox(1, &[("orders", "a")]).await;
        sandbox.group("billing", "orders").await.unwrap();
        let zms = sandbox.connect().await.unwrap();
        zms.send("orders", Message::new("paid")).await.unwrap();
        let billing = zms.subscribe("billing").handle_blocking(|_| ()).await.unwrap();
        eventually("the message is handled", || billing.inspect().counts.handled == 1).await;
        zms.close(TIMEOUT).await.unwrap();
    }

    /// Signal dispositions, this thread's signal mask, the umask and resource limits.
    fn process_settings() -> Vec<String> {
        let status = fs::read_to_string("/proc/thread-self/status").unwrap();
        let is_setting =
            |line: &&str| ["SigBlk", "SigIgn", "SigCgt", "Umask"].iter().any(|it| line.starts_with(it));
        let limits = fs::read_to_string("/proc/self/limits").unwrap();
        status.lines().filter(is_setting).chain(limits.lines()).map(str::to_owned).collect()
    }

    fn panic_hook_address() -> usize {
        let hook = panic::take_hook();
        let address = ptr::from_ref(&*hook).addr();
        panic::set_hook(hook);
        address
    }
}

#[test]
fn only_ssl_vendored_replaces_the_systems_openssl() {
    let is_vendored = |features| linked_crates(features)["openssl-sys"].contains("vendored");
    assert!(is_vendored("--features=ssl-vendored"));
    assert!(!is_vendored("--features=testing,opentelemetry,ssl,gssapi,oidc,zookeeper-sasl,zookeeper-tls"));
}
