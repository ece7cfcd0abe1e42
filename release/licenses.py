"""Prints the licence texts of the crates and C libraries in a build. The arguments select it, as for cargo.

The usual tools read only the top of each crate, and so miss librdkafka, OpenSSL, zlib and zstd.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

Package = dict[str, Any]

LICENSE_FILE = re.compile(
    r"(licen[cs]e|copying|notice|unlicense|copyright)(?!.*\.(rs|pm|py)$)", re.IGNORECASE
)
APACHE = Path(__file__).parent.parent / "LICENSE"
RULE = "=" * 79


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def dependencies(selection: list[str]) -> list[Package]:
    """Returns the third-party crates. Build dependencies count, because one of them has OpenSSL's source."""
    tree = output("cargo", "tree", "--locked", "--edges=normal,build", "--prefix=none", *selection)
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output("cargo", "metadata", "--locked", "--all-features", "--format-version=1"))
    return [it for it in metadata["packages"] if it["source"] and (it["name"], f"v{it['version']}") in used]


def texts(package: Package) -> dict[str, str]:
    """Returns the licence texts of a crate by their titles."""
    name = f"{package['name']} {package['version']} ({package['license']})"
    root = Path(package["manifest_path"]).parent
    files = sorted(file for file in root.rglob("*") if LICENSE_FILE.match(file.name) and file.is_file())
    if files:
        return {f"{name}: {file.relative_to(root)}": file.read_text(errors="replace") for file in files}
    # This licence is the same for everyone, whereas the others name their copyright holder.
    if re.fullmatch(r"(\S+ OR )*Apache-2\.0( OR \S+)*", package["license"] or ""):
        return {name: APACHE.read_text()}
    sys.exit(f"{name} has no licence file")


def main() -> None:
    titles = {APACHE.read_text().strip(): ["The Rust standard library (MIT OR Apache-2.0)"]}
    for package in dependencies(sys.argv[1:]):
        for title, text in texts(package).items():
            titles.setdefault(text.strip(), []).append(title)
    print("This software contains, or was built with, the following works. Each text follows its works.")
    for text, works in titles.items():
        print("", RULE, *works, RULE, "", text, sep="\n")


if __name__ == "__main__":
    main()
