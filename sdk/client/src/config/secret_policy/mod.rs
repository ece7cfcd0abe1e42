//! The local limits on the secrets that registry entries may use, and on the hosts that get them.
//!
//! An entry names both a secret and the address that it is sent to, and anyone may be able to write it. A
//! list that is not set therefore allows nothing.

mod hosts;
mod refusal;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use self::refusal::Refusal;
use super::{
    Key,
    client_properties::{ClientProperties, TOKEN_ENDPOINT},
    secret,
    user_file::expand_home,
};

const ALLOW: &str = "ZMS_SECRETS_ALLOW";
const HOSTS: &str = "ZMS_SECRETS_HOSTS";
const INSECURE_HOSTS: &str = "ZMS_SECRETS_INSECURE_HOSTS";
const AFTER_LINKS: &str = " once links and `..` are resolved";
const ALLOW_FORM: &str = "absolute paths and variable names, which may end with *, separated by commas";
const HOSTS_FORM: &str = "hosts or *.domain, each with an optional port, separated by commas";

/// The keys of the section `secrets`.
pub(crate) const KEYS: &[Key<SecretPolicy>] = &[
    Key::text("allow", ALLOW_FORM, |policy, text| SecretPolicy { allowed: list(text), ..policy }.if_valid()),
    Key::text("hosts", HOSTS_FORM, |policy, text| SecretPolicy { hosts: list(text), ..policy }.if_valid()),
    Key::text("insecure_hosts", HOSTS_FORM, |policy, text| {
        SecretPolicy { insecure_hosts: list(text), ..policy }.if_valid()
    }),
];

#[derive(Debug, Clone, Default)]
pub(crate) struct SecretPolicy {
    /// Directories, files and variable names.
    pub(crate) allowed: Vec<String>,
    /// The servers that may get credentials over verified TLS.
    pub(crate) hosts: Vec<String>,
    /// The servers that may get them over any connection.
    pub(crate) insecure_hosts: Vec<String>,
    /// Set for a service without a registry, whose address and properties all are its own.
    pub(crate) has_no_entries: bool,
}

impl SecretPolicy {
    /// Reads the lists. [`Self::check`] reports an invalid one.
    pub(crate) fn from_environment() -> Self {
        let read = |name| std::env::var_os(name).map_or_default(|text| list(&text.to_string_lossy()));
        Self {
            allowed: read(ALLOW),
            hosts: read(HOSTS),
            insecure_hosts: read(INSECURE_HOSTS),
            has_no_entries: false,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let is_valid =
            |item: &str| as_path(item).is_some() || is_variable(item.strip_suffix('*').unwrap_or(item));
        if let Some(item) = self.allowed.iter().find(|item| !is_valid(item)) {
            return Err(format!("{ALLOW} has {item:?}; expected {ALLOW_FORM}"));
        }
        for (name, patterns) in [(HOSTS, &self.hosts), (INSECURE_HOSTS, &self.insecure_hosts)] {
            if let Some(item) = patterns.iter().find(|item| !hosts::is_pattern(item)) {
                return Err(format!("{name} has {item:?}; expected {HOSTS_FORM}"));
            }
        }
        Ok(())
    }

    fn if_valid(self) -> Option<Self> {
        self.validate().is_ok().then_some(self)
    }

    /// Checks that a client may be opened. The error has the lists that would allow it, and no secret.
    /// Blocks.
    pub(crate) fn check(&self, client: &ClientProperties<'_>) -> Result<(), String> {
        if self.has_no_entries {
            return Ok(());
        }
        self.validate()?;
        let mut refusal = Refusal::default();
        for (name, value) in client.of_entries() {
            self.check_property(name, value, &mut refusal)?;
        }
        // The remaining checks read the references of these properties.
        let decides_destination = |name| ClientProperties::DESTINATION.contains(&name);
        if client.of_entries().all(|(name, value)| !decides_destination(name) || self.may_read(value)) {
            self.check_destinations(client, &mut refusal);
        }
        refusal.into_result(self)
    }

    /// Returns whether every reference in `value` is listed. Blocks.
    pub(crate) fn may_read(&self, value: &str) -> bool {
        secret::references(value).all(|(kind, target)| self.allows(kind, target))
    }

    fn check_property(&self, name: &str, value: &str, refusal: &mut Refusal) -> Result<(), String> {
        for (kind, target) in secret::references(value).filter(|(kind, target)| !self.allows(kind, target)) {
            let (links, item) = match kind {
                "env" => ("", is_variable(target).then(|| target.to_owned())),
                _ => (AFTER_LINKS, file_item(target)),
            };
            let reason =
                format!("property {name} refers to ${{{kind}:{target}}}, which {ALLOW} does not list{links}");
            refusal.add(ALLOW, item, reason);
        }
        let is_file = matches!(name.rsplit('.').next(), Some("location" | "keytab"));
        let is_kerberos = name.starts_with("sasl.kerberos.");
        if !(is_file || is_kerberos) || !self.may_read(value) {
            return Ok(());
        }
        // The engine reports a reference that cannot be read.
        let Ok(resolved) = secret::resolve(value) else { return Ok(()) };
        if is_kerberos && !is_shell_safe(&resolved, is_file) {
            return Err(format!(
                "property {name} has characters that the shell would interpret in the kinit command"
            ));
        }
        let is_system_store = name.ends_with(".ca.location") && resolved == "probe";
        if is_file && !is_system_store && !self.allows_file(Path::new(resolved.trim_start())) {
            // The value of a reference may be a secret.
            let item = file_item(value).filter(|_| !secret::is_reference(value));
            let reason =
                format!("property {name} names the file {value}, which {ALLOW} does not list{AFTER_LINKS}");
            refusal.add(ALLOW, item, reason);
        }
        Ok(())
    }

    fn check_destinations(&self, client: &ClientProperties<'_>, refusal: &mut Refusal) {
        if client.has_local_credentials() {
            let weakness = client.weakened_tls();
            for (server, address) in client.servers().map(|server| (server, hosts::of_server(server))) {
                if let Some((list, reason)) = self.unlisted(server, address, weakness) {
                    refusal.add(list, hosts::item(address), reason);
                }
            }
        }
        // The endpoint gets the client's secret, and a literal one would still let the entry send requests.
        if let Some(url) = client.resolved(TOKEN_ENDPOINT).filter(|_| !client.is_own(TOKEN_ENDPOINT)) {
            let weakness = (!url.starts_with("https://")).then_some("the entry names it without https");
            let address = hosts::of_url(&url).unwrap_or_default();
            let is_secret = client.get(TOKEN_ENDPOINT).is_some_and(secret::is_reference);
            if let Some((list, reason)) = self.unlisted("the token endpoint", address, weakness) {
                refusal.add(list, hosts::item(address).filter(|_| !is_secret), reason);
            }
        }
    }

    /// Returns the list that lacks `address`, with the reason why it is needed.
    fn unlisted(
        &self,
        server: &str,
        address: &str,
        weakness: Option<&str>,
    ) -> Option<(&'static str, String)> {
        match weakness {
            _ if hosts::has(&self.insecure_hosts, address) => None,
            Some(weakness) => Some((
                INSECURE_HOSTS,
                format!(
                    "{server} would get credentials without verified TLS, because {weakness}, and \
                     {INSECURE_HOSTS} does not list it"
                ),
            )),
            None if hosts::has(&self.hosts, address) => None,
            None => Some((HOSTS, format!("{server} would get credentials, but {HOSTS} does not list it"))),
        }
    }

    fn allows(&self, kind: &str, target: &str) -> bool {
        if kind != "env" {
            return self.allows_file(&expand_home(Path::new(target)).unwrap_or_default());
        }
        let covers =
            |item: &String| item.strip_suffix('*').map_or(item == target, |it| target.starts_with(it));
        self.allowed.iter().any(covers)
    }

    fn allows_file(&self, path: &Path) -> bool {
        let mut roots = self.allowed.iter().filter_map(|item| real_path(&as_path(item)?));
        real_path(path).is_some_and(|path| roots.any(|root| path.starts_with(root)))
    }
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn as_path(item: &str) -> Option<PathBuf> {
    expand_home(Path::new(item)).ok().filter(|path| path.is_absolute() && !item.contains('*'))
}

/// Returns the item that allows this file, unless a list would read it as a pattern or as several items.
fn file_item(file: &str) -> Option<String> {
    let path = std::path::absolute(expand_home(Path::new(file)).ok()?).ok()?;
    path.into_os_string().into_string().ok().filter(|item| !item.contains([',', '*']))
}

fn is_variable(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_')
}

/// Follows links and `..`. A file may be missing while it is replaced, so its directory decides then.
fn real_path(path: &Path) -> Option<PathBuf> {
    let (existing, real) = path.ancestors().find_map(|it| Some((it, it.canonicalize().ok()?)))?;
    let missing = path.strip_prefix(existing).ok()?;
    missing.iter().all(|name| name != "..").then(|| real.join(missing))
}

/// librdkafka inserts the principal and the keytab into a shell command, and quotes only the keytab.
fn is_shell_safe(value: &str, is_quoted: bool) -> bool {
    let is_safe =
        |char: char| char.is_alphanumeric() || "/@._-+=:,".contains(char) || (is_quoted && char == ' ');
    // The name of an Active Directory computer account ends with a dollar sign.
    !value.starts_with('-') && value.replace("$@", "@").chars().all(is_safe)
}
