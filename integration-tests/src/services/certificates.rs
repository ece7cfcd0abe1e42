//! Test certificates, as PKCS #12 stores for Java servers and as PEM files for clients.

use std::{path::PathBuf, process::Command};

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
    /// When `openssl` fails or no temporary directory can be created.
    #[expect(clippy::new_without_default, reason = "it runs openssl")]
    pub fn new() -> Self {
        let authority = Self { directory: tempfile::tempdir().expect("a temporary directory is created") };
        authority.generate("ca", "-out ca.pem -addext basicConstraints=critical,CA:TRUE");
        authority
    }

    /// Returns the path of the CA certificate.
    pub fn pem(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// Returns the path of a trust store with the CA certificate.
    pub fn trust_store(&self) -> PathBuf {
        let store = self.directory.path().join("trusted.p12");
        if !store.exists() {
            // Java trusts only certificates with an attribute that OpenSSL 3.0 cannot write.
            let options = format!("-keystore trusted.p12 -storetype PKCS12 -storepass {PASSWORD}");
            self.run("keytool", &format!("-importcert -noprompt -alias ca -file ca.pem {options}"));
        }
        store
    }

    /// Creates a key store with a new key and its signed certificate.
    pub fn key_store(&self, name: &str) -> PathBuf {
        let extensions = "-addext subjectAltName=IP:127.0.0.1";
        self.generate(name, &format!("-out {name}.crt -CA ca.pem -CAkey ca.key {extensions}"));
        let contents = format!("-name {name} -inkey {name}.key -in {name}.crt -certfile ca.pem");
        self.run("openssl", &format!("pkcs12 -export {contents} -passout pass:{PASSWORD} -out {name}.p12"));
        self.directory.path().join(format!("{name}.p12"))
    }

    /// Creates a new key and its signed certificate as one PEM file.
    pub fn key_pem(&self, name: &str) -> PathBuf {
        let store = self.key_store(name);
        self.run("openssl", &format!("pkcs12 -nodes -passin pass:{PASSWORD} -in {name}.p12 -out {name}.pem"));
        store.with_extension("pem")
    }

    fn generate(&self, name: &str, options: &str) {
        let key = format!("-newkey rsa:2048 -nodes -keyout {name}.key -subj /CN={name}");
        // The system's configuration would make every certificate an authority.
        self.run("openssl", &format!("req -x509 -config /dev/null -days 30 {key} {options}"));
    }

    fn run(&self, program: &str, arguments: &str) {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(&self.directory);
        let output = command.output().expect("the program is installed");
        assert!(output.status.success(), "{command:?}: {output:?}");
    }
}
