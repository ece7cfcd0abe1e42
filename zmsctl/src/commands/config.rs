//! `zmsctl config`.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;
use zms_sdk::{
    ZmsBuilder,
    config::{ConfigError, ConfigFault},
};

use crate::{
    error::CommandError,
    output::{print::note, text::counted, view::View},
};

/// The exit code for a file that no service would start with.
const WRONG: u8 = 21;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Checks a service's configuration file, and what the environment says over it, without connecting.
    Check {
        /// The file.
        file: PathBuf,
    },
}

impl Command {
    /// Reads a file, which blocks: nothing else runs beside it.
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
        let wrong = || CommandError::Found {
            what: format!("{} in {file_name}", counted(faults.len() as u64, "fault")),
            code: WRONG,
        };
        View::Report {
            value: json!({ "file": file_name, "ok": faults.is_empty(), "faults": faults }),
            text: if faults.is_empty() { format!("{file_name}: ok\n") } else { faults.join("\n") + "\n" },
            failure: (!faults.is_empty()).then(wrong),
        }
    }
}
