//! Starts an image as a kubelet would start the container of a Deployment.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::{PermissionsExt, chown},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use zms_integration_tests::{
    child::{Background, Exited},
    wait::await_that,
};

use crate::{items, succeed, text, yaml};

/// The content of every secret. It has the form of `ZooKeeper`'s credentials.
pub(crate) const SECRET: &str = "ops:secret";

/// Makes the root read-only, mounts the volumes, and replaces itself with the program.
const ENTER: &str = r#"root=$1 user=$2; shift 2
    mount --rbind /dev "$root/dev"
    mount -t proc proc "$root/proc"
    mount --rbind "$root" "$root"
    mount -o remount,bind,ro "$root"
    for volume in $WRITABLE; do
        mount --bind "$root$volume" "$root$volume"
        mount -o remount,bind,rw "$root$volume"
    done
    exec setpriv --no-new-privs chroot --userspec="$user" "$root" "$@""#;

/// A running container. Its program has the process id 1.
pub(crate) struct Pod {
    spec: Value,
    process: Background,
    _container: Container,
}

/// A copy of an image's files.
struct Container(String);

impl Drop for Container {
    fn drop(&mut self) {
        // A failure leaves only files in the build directory.
        drop(buildah().args(["rm", &self.0]).stdout(Stdio::null()).status());
    }
}

impl Pod {
    /// Starts the first container of a manifest, and waits until all its probes pass.
    pub(crate) fn start(manifest: &str, registry: &str) -> Self {
        let spec = yaml(&format!("deploy/kubernetes/{manifest}"))["spec"]["template"]["spec"].clone();
        let settings = &spec["containers"][0];
        let image = format!("localhost/{}", text(&settings["image"]));
        let config =
            succeed(buildah().args(["inspect", "--type=image", &image])).json()["OCIv1"]["config"].clone();
        let container =
            Container(succeed(buildah().args(["from", "--pull-never", &image])).stdout.trim().into());
        let root = succeed(buildah().args(["mount", &container.0])).stdout.trim().to_owned();

        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--pid",
            "--kill-child",
            "sh",
            "-ec",
            ENTER,
            "sh",
            &root,
            text(&config["User"]),
        ]);
        command.args(items(&config["Entrypoint"]).iter().chain(items(&settings["args"])).map(text));
        command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin");
        let shared =
            yaml("deploy/kubernetes/kustomization.yaml")["configMapGenerator"][0]["literals"].clone();
        command.envs(
            items(&config["Env"]).iter().chain(items(&shared)).filter_map(|it| text(it).split_once('=')),
        );
        for variable in items(&settings["env"]) {
            let is_secret = variable["valueFrom"]["secretKeyRef"].is_object();
            let value = variable["value"].as_str().unwrap_or(if is_secret { SECRET } else { "pod-1" });
            command.env(text(&variable["name"]), value);
        }
        command.env("ZMS_ZK", registry).env("WRITABLE", create_volumes(&spec, &root).join(" "));
        let process = Background::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));

        let pod = Self { spec, process, _container: container };
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let request = format!("GET {}", text(&pod.spec["containers"][0][probe]["httpGet"]["path"]));
            await_that(probe, || pod.status_of(&request, "", "") == Some(200));
        }
        let status = fs::read_to_string(format!("/proc/{}/status", pod.program())).unwrap();
        assert!(
            status.contains("Uid:\t65532\t65532") && status.contains("CapEff:\t0000000000000000"),
            "{status}"
        );
        pod
    }

    /// Sends an HTTP request to the container's port. Returns `None` while it does not listen.
    pub(crate) fn status_of(&self, request: &str, headers: &str, body: &str) -> Option<u16> {
        // A kubelet uses the pod's address, so a program that listens only on 127.0.0.1 must fail.
        let address = format!("127.0.0.2:{}", self.spec["containers"][0]["ports"][0]["containerPort"]);
        let mut stream = TcpStream::connect(&address).ok()?;
        let headers = format!("Host: {address}\r\nContent-Length: {}\r\n{headers}", body.len());
        stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n{body}").as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        response.split(' ').nth(1)?.parse().ok()
    }

    /// Returns the path at which this process sees a path of the container.
    pub(crate) fn path(&self, path: &str) -> String {
        format!("/proc/{}/root{path}", self.program())
    }

    /// Waits for a line of the program's standard output.
    pub(crate) fn await_output(&mut self, part: &str) {
        self.process.stdout_lines().await_containing(part);
    }

    /// Sends SIGTERM, and waits for the grace period at most.
    pub(crate) fn terminate(self) -> Exited {
        kill_process(Pid::from_raw(self.program()).unwrap(), Signal::TERM).unwrap();
        self.process
            .wait_within(Duration::from_secs(self.spec["terminationGracePeriodSeconds"].as_u64().unwrap()))
    }

    fn program(&self) -> i32 {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.process.pid()));
        children.unwrap().trim().parse().unwrap()
    }
}

/// Creates each volume with the owner and the mode that a kubelet gives it. Returns the writable ones.
fn create_volumes(spec: &Value, root: &str) -> Vec<String> {
    let number = |value: &Value| u32::try_from(value.as_u64().unwrap()).unwrap();
    let share = |path: &Path, mode| {
        chown(path, None, Some(number(&spec["securityContext"]["fsGroup"]))).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    };
    let mut writable = Vec::new();
    for mount in items(&spec["containers"][0]["volumeMounts"]) {
        let volume = items(&spec["volumes"]).iter().find(|volume| volume["name"] == mount["name"]).unwrap();
        let directory = Path::new(root).join(&text(&mount["mountPath"])[1..]);
        fs::create_dir_all(&directory).unwrap();
        if volume["secret"].is_object() {
            fs::write(directory.join("password"), SECRET).unwrap();
            share(&directory.join("password"), number(&volume["secret"]["defaultMode"]));
        } else {
            share(&directory, 0o2775);
            writable.push(text(&mount["mountPath"]).to_owned());
        }
    }
    writable
}

fn buildah() -> Command {
    let storage = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("containers");
    let mut command = Command::new("buildah");
    command.arg("--root").arg(storage.join("root")).arg("--runroot").arg(storage.join("run"));
    command
}
