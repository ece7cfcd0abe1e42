//! `zmsctl secure`.

use std::collections::BTreeSet;

use clap::Args;
use zms_core::migration::registration::RegistrationName;
use zms_sdk_client::registry::{SecureReport, SecureRequest, ZooKeeper, port::RegistryError};
use zms_sdk_operator::admin::AdminError;

use crate::{
    context::{Context, Credential},
    error::CommandError,
    output::{print::note, view::View},
    text::{first_few, plural, sanitize},
};

pub(crate) const HELP: &str = "\
An identity is USER:PASSWORD for ZooKeeper's digest scheme, or a USER of SASL. Write a password as
${file:/path} or ${env:NAME}, because other users can see arguments. To change a password, name both
identities, restart the clients with the new one, and then name only that.

Example:
  zmsctl secure --services 'services:${file:secrets/zookeeper-services}'";

#[derive(Debug, Args)]
pub(crate) struct SecureArgs {
    /// The identity with which services read, register and take part in migrations. Repeatable. Default:
    /// those that the registry has.
    #[arg(long, value_name = "IDENTITY")]
    services: Vec<Credential>,
    /// The identity that changes entries. Repeatable. Default: those that the registry has, or else that of
    /// --zk-auth or --zk-sasl.
    #[arg(long, value_name = "IDENTITY")]
    operators: Vec<Credential>,
    /// Let anyone register below the topics and groups in the properties format, as ZMS's Java clients must.
    #[arg(long)]
    allow_java: bool,
    /// Proceed although connected clients are not known to have one of the identities.
    #[arg(long)]
    force: bool,
}

impl SecureArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let request = SecureRequest {
            operators: self.operators.into_iter().map(String::from).collect(),
            services: self.services.into_iter().map(String::from).collect(),
            allows_java: self.allow_java,
            is_forced: self.force,
        };
        let report = match ZooKeeper::secure(context.zookeeper_options()?, &request).await {
            Err(error @ RegistryError::Denied { .. }) => {
                let remedy =
                    "it needs the operators' identity, which is that of --operators once a run has begun";
                return Err(CommandError::Refused(format!("{error}; {remedy}")));
            }
            report => report.map_err(AdminError::from)?,
        };
        let exclusions = exclusions(&report);
        if !report.is_applied {
            let reasons = exclusions.join("; ");
            return Err(CommandError::Refused(format!(
                "no ACL has changed: {reasons}; or proceed with --force"
            )));
        }
        for exclusion in exclusions {
            note(&format!("warning: {exclusion}"));
        }
        let mut lines = vec![
            format!("operators: {}", report.operators.join(", ")),
            format!("services:  {}", report.services.join(", ")),
            format!("changed the ACL of {}", plural(report.changed, "node")),
        ];
        lines.extend(
            (!report.open.is_empty()).then(|| format!("open to Java clients: {}", listed(&report.open))),
        );
        let failure = (!report.foreign.is_empty()).then(|| {
            CommandError::Refused(format!(
                "another identity owns {}; repeat this command with that identity among --operators, or \
                 remove them",
                listed(&report.foreign)
            ))
        });
        let text = lines.iter().map(|line| sanitize(line) + "\n").collect();
        Ok(View::Report { value: serde_json::json!(report), text, failure })
    }
}

fn exclusions(report: &SecureReport) -> Vec<String> {
    let describe = |nodes: &[String], problem: &str| {
        let names = nodes.iter().filter_map(|path| path.rsplit('/').next());
        let clients: BTreeSet<_> = names.map(RegistrationName::describe).collect();
        (!clients.is_empty()).then(|| format!("{} {problem}", listed(&clients)))
    };
    let unknown = "may lack the identity, and then could neither register again nor change entries; \
                   restart them with it. Versions before 0.2.0 do not show their identity";
    let java = "could not register again, because ZMS's Java client has no credentials; add --allow-java";
    describe(&report.excluded, unknown).into_iter().chain(describe(&report.excluded_java, java)).collect()
}

fn listed(names: &BTreeSet<String>) -> String {
    sanitize(&first_few(&names.iter().map(String::as_str).collect::<Vec<_>>()))
}
