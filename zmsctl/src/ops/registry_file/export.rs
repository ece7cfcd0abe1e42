//! Writes the registry as a file that `apply` can restore.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use zms_core::metadata::path;
use zms_sdk_client::registry::{
    MemoryRegistry,
    port::{Registry, RegistryError},
};
use zms_sdk_operator::admin::AdminError;

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::failures::progress,
        registry::snapshot::{Entries, Snapshot},
        registry_file::{
            apply::plan::Plan,
            file::{
                Fault, RegistryFile, SCHEMA,
                fields::{self, Fields},
                write,
            },
        },
    },
    text::first_few,
};

const HEADER: &str = "# A ZMS registry, written by `zmsctl export`. `zmsctl apply` reads it.\n";

pub(crate) struct Exported {
    pub(crate) text: String,
    pub(crate) value: Value,
    /// The data that a restore would lack, and the lines that it could not apply without an edit.
    pub(crate) warnings: Vec<String>,
    /// The errors of the entries that cannot be parsed.
    pub(crate) unreadable: Vec<String>,
}

pub(crate) async fn export(context: &Context) -> Result<Exported, CommandError> {
    let registry = context.registry().await?;
    let snapshot = Snapshot::read(&registry).await?;
    if snapshot.is_empty() {
        return Err(CommandError::Missing(format!(
            "the registry at {} has no entries, so nothing was exported; check the chroot of --zk",
            context.registry_name()
        )));
    }
    let mut export = Export {
        text: format!("{HEADER}schema = {SCHEMA}\n"),
        value: json!({ "schema": SCHEMA }),
        unreadable: Vec::new(),
    };
    export.section("clusters", path::CLUSTERS, &snapshot.clusters, fields::of_cluster);
    let mut topics = snapshot.topics.clone();
    for (name, entry) in &mut topics.filled {
        if let Ok(entry) = entry {
            entry.standby = snapshot.standby_of(name, entry).or(entry.standby.take());
        }
    }
    export.section("topics", path::TOPICS, &topics, fields::of_topic);
    export.section("groups", path::GROUPS, &snapshot.groups, fields::of_group);
    export.section("migrations", path::MIGRATIONS, &snapshot.migrations, fields::of_migration);
    let unreadable = export.unreadable_section(&*registry).await.map_err(AdminError::from)?;
    let mut warnings = Vec::new();
    for Fault { line, message } in obstacles_to_a_restore(&export.text).await? {
        warnings.push(format!("edit line {line} before a restore into an empty registry: {message}"));
    }
    warnings.extend(downgrades(context, &snapshot).await?);
    let replayed = registry.children(progress::ROOT).await.map_err(AdminError::from)?.unwrap_or_default();
    if !replayed.is_empty() {
        warnings.push(format!(
            "the file does not record which letters of {} were replayed; after a restore, select \
             letters with `zmsctl dlq replay --since`",
            first_few(&replayed.iter().map(String::as_str).collect::<Vec<_>>())
        ));
    }
    Ok(Exported { text: export.text, value: export.value, warnings, unreadable })
}

struct Export {
    text: String,
    value: Value,
    /// Paths with their errors.
    unreadable: Vec<(String, String)>,
}

impl Export {
    fn section<M>(
        &mut self,
        section: &str,
        parent: &str,
        entries: &Entries<M>,
        fields: fn(&str, &M) -> Fields,
    ) {
        self.value[section] = json!({});
        for (name, entry) in &entries.filled {
            let path = format!("{parent}/{name}");
            match entry {
                Ok(meta) => self.add(section, name, fields(&path, meta)),
                Err(error) => self.unreadable.push((path, error.to_string())),
            }
        }
    }

    /// Saves the data of unreadable entries, except that of clusters, which may hold secrets. Returns their
    /// errors.
    async fn unreadable_section(&mut self, registry: &dyn Registry) -> Result<Vec<String>, RegistryError> {
        self.value["unreadable"] = json!({});
        let mut errors = Vec::new();
        for (path, error) in std::mem::take(&mut self.unreadable) {
            let mut fields = Fields::from_iter([("problem".to_owned(), error.as_str().into())]);
            if let Some(node) = registry.read(&path).await?.filter(|_| !path.starts_with(path::CLUSTERS)) {
                match str::from_utf8(&node.data) {
                    Ok(text) => fields.insert("data".to_owned(), text.into()),
                    Err(_) => fields.insert("data_base64".to_owned(), STANDARD.encode(&node.data).into()),
                };
            }
            self.add("unreadable", &path, fields);
            errors.push(error);
        }
        Ok(errors)
    }

    fn add(&mut self, section: &str, name: &str, fields: Fields) {
        self.text.push_str(&write::table(section, name, &fields));
        self.value[section][name] = fields.into();
    }
}

/// The registry refuses plaintext connections to such a cluster, but its exported entry would permit them.
async fn downgrades(context: &Context, snapshot: &Snapshot) -> Result<Vec<String>, CommandError> {
    let admin = context.admin().await?;
    let mut warnings = Vec::new();
    for name in snapshot.clusters.readable().flat_map(|(name, _)| name.parse()) {
        if let Err(error @ AdminError::Downgraded { .. }) = admin.connectable_cluster(&name).await {
            warnings.push(format!("{error}; then export again"));
        }
    }
    Ok(warnings)
}

/// Plans a restore, so that the operator learns of its obstacles while the registry still exists.
async fn obstacles_to_a_restore(text: &str) -> Result<Vec<Fault>, CommandError> {
    let mut file = match RegistryFile::parse(text.as_bytes(), false) {
        Ok(file) => file,
        Err(faults) => return Ok(faults),
    };
    file.unreadable.clear();
    let mut plan = Plan::new(&file, MemoryRegistry::new().shared(), None).await?;
    plan.check_records();
    let mut obstacles: Vec<_> = plan.refusals().chain(plan.faults.iter().cloned()).collect();
    obstacles.sort();
    Ok(obstacles)
}
