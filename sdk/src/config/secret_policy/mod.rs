//! The local limits on the secrets that registry entries may use, and on the hosts that get them.
//!
//! An entry names both a secret and the address that it is sent to, and anyone may be able to write it.

mod hosts;
#[cfg(test)]
mod tests;

use std::{
    path::{Path, PathBuf},
    sync::Once,
};

use zms_core::metadata::{
    ClusterSpec,
    property::{self, Scope},
};

use super::{Key, secret, user_file::expand_home};

const ALLOW: &str = "ZMS_SECRETS_ALLOW";
const HOSTS: &str = "ZMS_SECRETS_HOSTS";
const AFTER_LINKS: &str = " once links and `..` are resolved";
const ALLOW_FORM: &str = "absolute paths and variable names, which may end with *, separated by commas";
const HOSTS_FORM: &str = "hosts or *.domain, each with an optional port, separated by commas";

/// The keys of the section `secrets`.
pub(crate) const KEYS: &[Key<SecretPolicy>] = &[
    Key::text("allow", ALLOW_FORM, |policy, text| {
        Some(SecretPolicy { allowed: Some(list(text)), ..policy }).filter(|it| it.validate().is_ok())
    }),
    Key::text("hosts", HOSTS_FORM, |policy, text| {
        Some(SecretPolicy { hosts: Some(list(text)), ..policy }).filter(|it| it.validate().is_ok())
    }),
];

/// A list that is not set restricts nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct SecretPolicy {
    /// Directories, files and variable names.
    pub(crate) allowed: Option<Vec<String>>,
    pub(crate) hosts: Option<Vec<String>>,
}

impl SecretPolicy {
    /// Reads both lists. [`Self::check`] reports an invalid one.
    pub(crate) fn from_environment() -> Self {
        let read = |name| {
            let text = std::env::var_os(name)?.to_string_lossy().into_owned();
            (!text.trim().is_empty()).then(|| list(&text))
        };
        Self { allowed: read(ALLOW), hosts: read(HOSTS) }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let is_valid =
            |item: &str| as_path(item).is_some() || is_variable(item.strip_suffix('*').unwrap_or(item));
        if let Some(item) = self.allowed.iter().flatten().find(|item| !is_valid(item)) {
            return Err(format!("{ALLOW} has {item:?}; expected {ALLOW_FORM}"));
        }
        match self.hosts.iter().flatten().find(|item| !hosts::is_pattern(item)) {
            Some(item) => Err(format!("{HOSTS} has {item:?}; expected {HOSTS_FORM}")),
            None => Ok(()),
        }
    }

    /// Checks a client of `cluster` that also has the properties `own`. The error quotes no secret. Blocks.
    pub(crate) fn check(&self, cluster: &ClusterSpec, own: &[(String, String)]) -> Result<(), String> {
        self.validate()?;
        let own = own.iter().map(|(name, value)| (name, value));
        // The settings of a topic's or a group's entry arrive among the client's own.
        let of_entries = own.clone().filter(|(name, _)| {
            [Scope::Producer, Scope::Consumer].into_iter().any(|scope| property::check(scope, name).is_ok())
        });
        for (name, value) in cluster.properties.iter().chain(of_entries) {
            self.check_property(name, value).map_err(|reason| format!("property {name} {reason}"))?;
        }
        if !cluster.properties.iter().chain(own).any(|(name, value)| is_credential(name, value)) {
            return Ok(());
        }
        self.warn_if_unrestricted();
        let Some(patterns) = &self.hosts else { return Ok(()) };
        let mut servers = cluster.bootstrap.split([',', ';', ' ']).filter(|server| !server.is_empty());
        match servers.find(|server| !hosts::has_server(patterns, server)) {
            Some(server) => Err(format!("{server} would get credentials, but {HOSTS} does not list it")),
            None => Ok(()),
        }
    }

    fn check_property(&self, name: &str, value: &str) -> Result<(), String> {
        for (kind, target) in secret::references(value) {
            let is_allowed = match kind {
                "env" => self.allows_variable(target),
                _ => self.allows_file(&expand_home(Path::new(target)).unwrap_or_default()),
            };
            if !is_allowed {
                let links = if kind == "env" { "" } else { AFTER_LINKS };
                return Err(format!("refers to ${{{kind}:{target}}}, which {ALLOW} does not list{links}"));
            }
        }
        let suffix = name.rsplit('.').next().unwrap_or_default();
        let is_file = matches!(suffix, "location" | "keytab");
        let is_kerberos = name.starts_with("sasl.kerberos.");
        if !is_file && !is_kerberos && suffix != "url" {
            return Ok(());
        }
        // The engine reports a reference that cannot be read.
        let Ok(resolved) = secret::resolve(value) else { return Ok(()) };
        let is_system_store = name.ends_with(".ca.location") && resolved == "probe";
        if is_kerberos && !is_shell_safe(&resolved, is_file) {
            Err("has characters that the shell would interpret in the kinit command".to_owned())
        } else if is_file && !is_system_store && !self.allows_file(Path::new(resolved.trim_start())) {
            Err(format!("names the file {value}, which {ALLOW} does not list{AFTER_LINKS}"))
        } else if suffix == "url" && self.hosts.as_ref().is_some_and(|it| !hosts::has_url(it, &resolved)) {
            Err(format!("names a server that would get credentials, but {HOSTS} does not list it"))
        } else {
            Ok(())
        }
    }

    fn allows_variable(&self, name: &str) -> bool {
        let covers = |item: &String| item.strip_suffix('*').map_or(item == name, |it| name.starts_with(it));
        self.allowed.as_ref().is_none_or(|allowed| allowed.iter().any(covers))
    }

    fn allows_file(&self, path: &Path) -> bool {
        let Some(allowed) = &self.allowed else { return true };
        let mut roots = allowed.iter().filter_map(|item| real_path(&as_path(item)?));
        real_path(path).is_some_and(|path| roots.any(|root| path.starts_with(root)))
    }

    fn warn_if_unrestricted(&self) {
        static WARNING: Once = Once::new();
        if self.allowed.is_none() || self.hosts.is_none() {
            WARNING.call_once(|| {
                tracing::warn!(
                    target: "zms_sdk::secrets",
                    "a user with write access to the registry can make this process send its secrets; set \
                     both {ALLOW} and {HOSTS}"
                );
            });
        }
    }
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn as_path(item: &str) -> Option<PathBuf> {
    expand_home(Path::new(item)).ok().filter(|path| path.is_absolute() && !item.contains('*'))
}

fn is_variable(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_')
}

/// Follows links and `..`. A file may be missing while it is replaced, so its directory decides then.
fn real_path(path: &Path) -> Option<PathBuf> {
    path.canonicalize().ok().or_else(|| Some(real_path(path.parent()?)?.join(path.file_name()?)))
}

/// Returns whether a property makes a client authenticate, or send something local.
fn is_credential(name: &str, value: &str) -> bool {
    name.starts_with("sasl.")
        || name.starts_with("ssl.key")
        || (name == "security.protocol" && value.to_ascii_lowercase().contains("sasl"))
        || secret::is_reference(value)
}

/// librdkafka inserts the principal and the keytab into a shell command, and quotes only the keytab.
fn is_shell_safe(value: &str, is_quoted: bool) -> bool {
    let is_safe =
        |char: char| char.is_alphanumeric() || "/@._-+=:,".contains(char) || (is_quoted && char == ' ');
    // The name of an Active Directory computer account ends with a dollar sign.
    !value.starts_with('-') && value.replace("$@", "@").chars().all(is_safe)
}
