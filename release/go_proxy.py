"""Writes the Go modules of a release as the files of a module proxy.

Usage: go_proxy.py ADDRESS VERSION ADDITIONS OUTPUT

In the repository the module is called `zms` and has no archive. A released module gets a path that `go get`
accepts, and the files in the directory ADDITIONS: the archives and the licence texts.
"""

import json
import re
import sys
import zipfile
from pathlib import Path

SOURCES = Path(__file__).parent.parent / "sdk/go"
Files = dict[str, bytes]


def module_path(address: str) -> str:
    """Returns a path beside the project's, because the history of the project must not contain archives."""
    if not address:
        # Go demands a domain. This one is reserved, and never resolves.
        return "zms.invalid/zms-go"
    match = re.fullmatch(r"https://([a-z0-9-]+(\.[a-z0-9-]+)+(/[\w.~-]+)+)/?", address, re.ASCII)
    if match is None:
        sys.exit(f"`repository` in Cargo.toml must be empty or like https://HOST/OWNER/NAME, not {address}")
    return f"{match[1].removesuffix('.git')}-go"


def sources(directory: Path, path: str, version: str) -> Files:
    """Returns the files of a module, which refer to the main module by its released `path`."""
    files = {it.name: it.read_bytes() for it in directory.glob("*.h")}
    for file in directory.glob("*.go"):
        if not file.name.endswith("_test.go"):
            files[file.name] = file.read_text().replace('\t"zms"\n', f'\t"{path}"\n').encode()
    manifest = (directory / "go.mod").read_text().replace("module zms", f"module {path}")
    manifest = manifest.replace("\tzms v0.0.0", f"\t{path} {version}").replace("\nreplace zms => ../\n", "")
    return files | {"go.mod": manifest.encode()}


def link_by_processor(source: bytes) -> bytes:
    """Makes archive.go link `libzms_arm64.a` on that processor, and `libzms.a` on the others."""
    both = rb"#cgo !arm64 \1 -lzms \2\n#cgo arm64 \1 -lzms_arm64 \2"
    changed, count = re.subn(rb"#cgo (LDFLAGS: .*) -lzms (.*)", both, source)
    if count != 1:
        sys.exit("archive.go must link -lzms in one line")
    return changed


def write_module(proxy: Path, path: str, version: str, files: Files) -> None:
    # A proxy's file names must not depend on case.
    directory = proxy / re.sub("[A-Z]", lambda letter: f"!{letter[0].lower()}", path) / "@v"
    directory.mkdir(parents=True)
    (directory / "list").write_text(f"{version}\n")
    (directory / f"{version}.info").write_text(json.dumps({"Version": version}))
    (directory / f"{version}.mod").write_bytes(files["go.mod"])
    with zipfile.ZipFile(directory / f"{version}.zip", "w") as archive:
        for name, content in sorted(files.items()):
            entry = zipfile.ZipInfo(f"{path}@{version}/{name}")
            entry.external_attr = 0o644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)


def main() -> None:
    address, number, additions, proxy = sys.argv[1:]
    path = module_path(address)
    version = f"v{number}"
    added = {it.name: it.read_bytes() for it in Path(additions).iterdir()}
    module = sources(SOURCES, path, version) | added
    if "libzms_arm64.a" in added:
        module["archive.go"] = link_by_processor(module["archive.go"])
    write_module(Path(proxy), path, version, module)
    for manifest in SOURCES.glob("*/go.mod"):
        files = sources(manifest.parent, path, version) | {"LICENSE": added["LICENSE"]}
        write_module(Path(proxy), f"{path}/{manifest.parent.name}", version, files)


if __name__ == "__main__":
    main()
