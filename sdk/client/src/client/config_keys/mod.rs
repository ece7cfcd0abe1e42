//! Reads a handle's settings from a file and the environment.

use std::{env, net::IpAddr, path::Path, sync::Arc, time::Duration};

use zms_core::metadata::{input, name::InstanceName};

use super::builder::{STATISTICS_INTERVAL, ZmsBuilder};
use crate::{
    config::{ConfigError, ConfigSource, Key, address::is_broker_list, secret_policy, user_file},
    consumer::Configured,
    engine::{Engine, Engines},
    kafka::{KafkaEngine, LocalTokens},
    producer, registry,
};

const HOUR: Duration = Duration::from_secs(3600);

/// The top-level keys. The setters of [`ZmsBuilder`] document them.
const KEYS: &[Key<ZmsBuilder>] = &[
    Key::text("kafka", "host:port, or several separated by commas", |builder: ZmsBuilder, servers| {
        is_broker_list(servers).then(|| builder.kafka(servers.trim()))
    }),
    Key::text(
        "instance",
        "a name of at most 255 bytes, without control characters",
        |builder: ZmsBuilder, name| {
            InstanceName::new(name.trim_start()).ok().map(|name| builder.instance(name.as_str()))
        },
    ),
    Key::text("addresses", "IP addresses", |builder: ZmsBuilder, list| {
        let parts = list.split([',', ' ']).filter(|part| !part.is_empty());
        let addresses: Vec<IpAddr> = parts.map(str::parse).collect::<Result<_, _>>().ok()?;
        (!addresses.is_empty()).then(|| builder.addresses(addresses.iter().map(IpAddr::to_string)))
    })
    .variable_named("ZMS_IP"),
    Key::time("resolve_timeout", Duration::ZERO..=HOUR, ZmsBuilder::resolve_timeout),
    Key::time("offline_grace", Duration::ZERO..=HOUR, ZmsBuilder::offline_grace),
    Key::time("reread_every", Duration::from_millis(100)..=HOUR, ZmsBuilder::reread_every),
    Key::text("statistics", "on, off, or a duration from 1s to 1h", |builder: ZmsBuilder, text| {
        let every = match input::flag(text) {
            Some(false) => return Some(builder.without_statistics()),
            Some(true) => STATISTICS_INTERVAL,
            None => input::duration(text).or_else(|| input::count(text).map(Duration::from_millis))?,
        };
        (Duration::from_secs(1)..=HOUR).contains(&every).then(|| builder.statistics_every(every))
    }),
    Key::text("state_dir", "a directory; only a leading ~/ or $HOME/ is expanded", |mut builder, text| {
        let directory = user_file::expand_home(Path::new(text.trim())).ok()?;
        if matches!(directory.as_os_str().as_encoded_bytes(), [] | [b'~' | b'$', ..]) {
            return None;
        }
        builder.state_directory = Some(directory);
        Some(builder)
    }),
];

impl ZmsBuilder {
    pub(super) fn new() -> Self {
        let mut builder = Self::bare();
        builder.environment_error = builder.fill(ConfigSource::new(&|name| env::var_os(name))).err();
        builder
    }

    /// Creates a builder from a TOML file, with environment variables overriding it. `examples/zms.toml` lists every key.
    ///
    /// Blocks while it reads the file. [`Zms::from_config`](crate::Zms::from_config) is the async form.
    ///
    /// ```no_run
    /// # async fn connect() -> Result<(), zms_sdk::ConnectError> {
    /// let zms = zms_sdk::ZmsBuilder::from_config("/etc/billing/zms.toml")?
    ///     .instance("billing-service")
    ///     .connect()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ConfigError`] lists every unknown key and invalid value, with its location and the accepted values.
    pub fn from_config(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let mut builder = Self::bare();
        builder.fill(ConfigSource::read(path.as_ref(), &|name| env::var_os(name)))?;
        builder.check_kafka()?;
        Ok(builder)
    }

    /// Creates a builder for a service in another `language`. `settings` have the file's names, with dots
    /// after sections, and override the file and the environment. `program` is the default instance name.
    ///
    /// # Errors
    /// See [`from_config`](Self::from_config).
    #[doc(hidden)]
    pub fn for_binding(
        language: &str,
        program: Option<&str>,
        path: Option<&Path>,
        settings: &[(String, String)],
    ) -> Result<Self, ConfigError> {
        let variable = |name: &str| env::var_os(name);
        let source =
            path.map_or_else(|| ConfigSource::new(&variable), |path| ConfigSource::read(path, &variable));
        let mut builder = program.into_iter().fold(Self::bare(), Self::instance);
        builder.language = Some(language.to_owned());
        builder.fill(source.with_settings(&[], settings))?;
        Ok(builder)
    }

    fn fill(&mut self, mut source: ConfigSource<'_>) -> Result<(), ConfigError> {
        let engine = Engines::default();
        source.fill(&[], KEYS, self);
        source.fill(&["zookeeper"], registry::ZOOKEEPER_KEYS, &mut self.zookeeper);
        if let Some(fault) = self.zookeeper.credentials_fault() {
            source.reject_section(&["zookeeper"], fault);
        }
        source.fill(&["secrets"], secret_policy::KEYS, &mut self.secrets);
        let mut tokens = LocalTokens::None;
        source.fill(&["token"], LocalTokens::KEYS, &mut tokens);
        if !matches!(tokens, LocalTokens::None) {
            *self = self
                .clone()
                .engine(Arc::new(KafkaEngine::new().tokens(move |cluster| tokens.fetch(cluster))));
        }
        source.fill(&["producer"], producer::KEYS, &mut self.producer);
        for (name, value) in
            source.properties(&["producer"], |name, value| engine.missing_feature(name, value))
        {
            self.producer = std::mem::take(&mut self.producer).property(&name, &value);
        }
        let checked = self.producer.clone().build().and_then(|config| config.check_with(&engine));
        if let Err(error) = checked {
            source.reject_section(&["producer"], error.to_string());
        }
        self.consumers = Configured::read(&mut source, &engine);
        let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for (variable, near) in source.unknown_variables(names) {
            let hint = near.map_or_default(|near| format!("; did you mean {near}?"));
            tracing::warn!(variable, "this environment variable is no setting, and has no effect{hint}");
        }
        source.finish()
    }
}

#[cfg(test)]
mod stored_data;
#[cfg(test)]
mod tests;
