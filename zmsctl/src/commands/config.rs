//! `zmsctl config`.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;
use zms_sdk_client::{
    ZmsBuilder,
    config::{ConfigError, ConfigFault},
};

use crate::{
    error::CommandError,
    exit::Exit,
    output::{print::note, view::View},
    text::plural,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Validate a configuration file and its environment overrides, without connecting.
    Check {
        /// The TOML file.
        file: PathBuf,
    },
}

impl Command {
    /// Blocks on the file, which is harmless because no other task is running.
    pub(crate) fn run(self) -> View {
        let Self::Check { file } = self;
        let file_name = file.display().to_string();
        let mut faults = Vec::new();
        for fault in ZmsBuilder::from_config(file).err().iter().flat_map(ConfigError::faults) {
            match fault {
                // A service may have features that this program lacks.
                ConfigFault::Feature { place, key, feature } => {
                    note(&format!("{place}: {key}: not checked; the service needs the feature {feature}"));
                }
                fault => faults.push(fault.to_string()),
            }
        }
        let invalid = || CommandError::WithCode {
            message: format!("{} in {file_name}", plural(faults.len() as u64, "error")),
            code: Exit::InvalidFile,
        };
        View::Report {
            value: json!({ "file": file_name, "ok": faults.is_empty(), "faults": faults }),
            text: if faults.is_empty() { format!("{file_name}: ok\n") } else { faults.join("\n") + "\n" },
            failure: (!faults.is_empty()).then(invalid),
        }
    }
}
