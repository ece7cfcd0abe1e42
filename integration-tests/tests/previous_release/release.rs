//! Starts the `zmsctl` of each release.

use std::{env, path::PathBuf, process::Command};

use zms_integration_tests::{
    cli::{Background, Exited},
    deployment::Deployment,
    programs::zmsctl,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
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

    fn program(self) -> PathBuf {
        if self == Self::Current {
            return zmsctl().to_owned();
        }
        let directory = env::var_os("ZMS_PREVIOUS_RELEASE")
            .expect("ZMS_PREVIOUS_RELEASE is set, as by `./dev test releases`, which builds that release");
        let program = PathBuf::from(directory).join("zmsctl");
        assert!(program.is_file(), "ZMS_PREVIOUS_RELEASE is set, but {} is missing", program.display());
        program
    }
}
