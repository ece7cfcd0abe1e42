//! Starts the `zmsctl` of each release.

use std::{env, path::PathBuf, process::Command};

use zms_integration_tests::{
    cli::{Background, Exited},
    deployment::Deployment,
    programs::zmsctl,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// The last release that neither stores retries in stages nor knows a group's own topics.
    V0_1_2,
    Previous,
    Current,
}

impl Release {
    pub(crate) const BOTH: [Self; 2] = [Self::Previous, Self::Current];

    /// Returns a command for the deployment's registry. In `line`, `$T` stands for its topic.
    pub(crate) fn command(self, deployment: &Deployment, line: &str) -> Command {
        let mut command = deployment.operator.program(self.program());
        command.args(deployment.expand(line).split_whitespace());
        command
    }

    pub(crate) fn start(self, deployment: &Deployment, line: &str) -> Background {
        Background::start(&mut self.command(deployment, line))
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn done(self, deployment: &Deployment, line: &str) -> Exited {
        self.start(deployment, line).wait().expect(0)
    }

    /// Returns the path of a program of an earlier release.
    pub(crate) fn installed(self, name: &str) -> PathBuf {
        let variable = match self {
            Self::V0_1_2 => "ZMS_RELEASE_0_1_2",
            Self::Previous => "ZMS_PREVIOUS_RELEASE",
            Self::Current => panic!("the current release is not installed"),
        };
        let directory = env::var_os(variable).unwrap_or_else(|| {
            panic!(
                "{variable} must name the directory that holds that release's programs; \
                 `./dev test releases` builds them and sets the variable"
            )
        });
        let program = PathBuf::from(directory).join(name);
        assert!(program.is_file(), "{variable} is set, but {} is missing", program.display());
        program
    }

    fn program(self) -> PathBuf {
        match self {
            Self::Current => zmsctl().to_owned(),
            Self::V0_1_2 | Self::Previous => self.installed("zmsctl"),
        }
    }
}
