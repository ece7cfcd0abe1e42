//! Test certificates, as PKCS #12 stores for Java servers and as PEM files for clients.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// The password of every key store.
pub const PASSWORD: &str = "changeit";

/// A certificate authority for the loopback address.
#[derive(Debug)]
pub struct Authority {
    directory: TempDir,
}

impl Authority {
    /// Generates a new key and a self-signed certificate.
    ///
    /// # Panics
    /// When `keytool` fails or no temporary directory can be created.
    #[expect(clippy::new_without_default, reason = "it runs keytool")]
    pub fn new() -> Self {
        let authority = Self { directory: tempfile::tempdir().expect("a temporary directory is created") };
        authority.generate("ca", &["-ext", "BC:c"]);
        let pem = authority.pem().display().to_string();
        keytool(&authority.all(), &["-exportcert", "-rfc", "-alias", "ca", "-file", &pem]);
        keytool(&authority.trust_store(), &["-importcert", "-noprompt", "-alias", "ca", "-file", &pem]);
        authority
    }

    /// Returns the path of the CA certificate.
    pub fn pem(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// Returns the path of a trust store with the CA certificate.
    pub fn trust_store(&self) -> PathBuf {
        self.directory.path().join("trusted.p12")
    }

    /// Creates a key store with a new key and its signed certificate.
    pub fn key_store(&self, name: &str) -> PathBuf {
        self.generate(name, &["-signer", "ca", "-ext", "SAN=IP:127.0.0.1"]);
        let store = self.directory.path().join(name).with_extension("p12");
        let all = self.all().display().to_string();
        let source = ["-srckeystore", &all, "-srcstorepass", PASSWORD, "-srcalias", name];
        keytool(&store, &[&["-importkeystore", "-noprompt"], &source[..]].concat());
        store
    }

    /// Creates a new key and its signed certificate as one PEM file.
    pub fn key_pem(&self, name: &str) -> PathBuf {
        let store = self.key_store(name);
        let pem = store.with_extension("pem");
        let mut openssl = Command::new("openssl");
        openssl.args(["pkcs12", "-nodes", "-passin", &format!("pass:{PASSWORD}"), "-in"]);
        run(openssl.arg(&store).arg("-out").arg(&pem));
        pem
    }

    fn generate(&self, name: &str, more: &[&str]) {
        let subject = format!("CN={name}");
        let key = ["-genkeypair", "-keyalg", "RSA", "-keysize", "2048", "-validity", "30", "-alias", name];
        keytool(&self.all(), &[&key[..], &["-dname", &subject], more].concat());
    }

    fn all(&self) -> PathBuf {
        self.directory.path().join("all.p12")
    }
}

fn keytool(store: &Path, arguments: &[&str]) {
    // `keytool` names the store options differently for an import.
    let is_copy = arguments.contains(&"-importkeystore");
    let names = if is_copy {
        ["-destkeystore", "-deststoretype", "-deststorepass"]
    } else {
        ["-keystore", "-storetype", "-storepass"]
    };
    let mut command = Command::new("keytool");
    run(command.args(arguments).arg(names[0]).arg(store).args([names[1], "PKCS12", names[2], PASSWORD]));
}

fn run(command: &mut Command) {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
}
