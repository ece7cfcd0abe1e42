//! A user's machine: Debian with Python, gcc and Go, but without Rust, on which the manual's install lines
//! have run.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
    time::Instant,
};

use zms_integration_tests::{
    child::{Exited, run},
    documents::{project, scripts},
};

/// Mounts the directories in `SHARED` under the same names, and replaces itself with the program, so that
/// signals reach it.
const ENTER: &str = r#"root=$1; shift; IFS=:
    for shared in $SHARED; do mkdir -p "$root$shared" && mount --rbind "$shared" "$root$shared"; done
    exec chroot "$root" env --unset=SHARED --chdir="$PWD" "$@""#;

pub(crate) struct Host {
    home: PathBuf,
    go_root: PathBuf,
    /// The modules that this machine has downloaded, as a proxy.
    pub(crate) go_downloads: PathBuf,
}

impl Host {
    /// Returns the process's host, and runs the install lines first if it is new.
    pub(crate) fn get() -> &'static Self {
        static HOST: LazyLock<Host> = LazyLock::new(Host::install);
        &HOST
    }

    fn install() -> Self {
        let go_path =
            |name| PathBuf::from(output(Command::new("go").args(["env", name])).expect(0).stdout.trim());
        let host = Self {
            home: Path::new(env!("CARGO_TARGET_TMPDIR")).join("home"),
            go_root: go_path("GOROOT"),
            go_downloads: go_path("GOMODCACHE").join("cache/download"),
        };
        if host.home.exists() {
            fs::remove_dir_all(&host.home).unwrap();
        }
        fs::create_dir_all(host.home.join("target")).unwrap();
        symlink(dist(), host.home.join("target/dist")).unwrap();
        host.shell(&host.home, "! command -v cargo rustc").expect(0);
        let install =
            scripts("docs/installing.md").into_iter().find(|script| script.contains("SHA256SUMS")).unwrap();
        let began = Instant::now();
        host.shell(&host.home, &install).expect(0);
        println!("the install lines took {:.1?}", began.elapsed());
        host
    }

    /// Returns the directory in which the manual has made a Go module and a virtual environment.
    pub(crate) fn service_directory(&self) -> PathBuf {
        self.home.join("billing")
    }

    /// Returns a command that runs a program of this host in `directory`.
    pub(crate) fn command(&self, directory: &Path, program: impl AsRef<Path>) -> Command {
        let services = project().canonicalize().unwrap().join("target/services");
        let python = target().join("conda/x86_64/python3");
        let shared = ["/dev".into(), "/proc".into(), env::temp_dir(), dist(), services, python.clone()];
        let shared = shared.iter().chain([&self.home, &self.go_root, &self.go_downloads]);
        let installed = [
            self.service_directory().join(".venv/bin"),
            self.home.join(".local/bin"),
            self.go_root.join("bin"),
            python.join("bin"),
        ];
        let path = installed.into_iter().chain(["/usr/bin", "/usr/sbin"].map(PathBuf::from));
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-ec", ENTER, "sh"]).arg(target().join("debian")).arg(program.as_ref());
        command.current_dir(directory).env_clear().env("HOME", &self.home);
        command.env("SHARED", env::join_paths(shared).unwrap()).env("PATH", env::join_paths(path).unwrap());
        // Without this flag, Go's cache could not be removed.
        command.env("GOFLAGS", "-modcacherw -buildvcs=false");
        command
    }

    /// Runs a script until its first failure.
    pub(crate) fn shell(&self, directory: &Path, script: &str) -> Exited {
        output(self.command(directory, "bash").args(["-e", "-o", "pipefail", "-c", script]))
    }
}

/// Returns the directory with the files of `./dev dist`.
pub(crate) fn dist() -> PathBuf {
    target().join("dist")
}

fn target() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap()
}

/// Runs a command, and captures its output.
pub(crate) fn output(command: &mut Command) -> Exited {
    run(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))
}
