#!/usr/bin/env python3
"""notices.py TARGET: prints the licences of all that the binary and the Python module link, including C libraries."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

NOTICE = re.compile(r"(licen[cs]e|copying|notice|copyright|unlicense)(?!.*\.(rs|py|sh|c|h|html)$)", re.IGNORECASE)
SHIPPED = ["--package", "rarog", "--package", "rarog-python", "--features", "rarog/vendored-openssl"]
# It is a build dependency, but its library is linked.
OPENSSL = "openssl-src"
# Bundled C sources are in these folders.
PATTERNS = ["*", "*/*", "src/zlib/*", "c_src/*/*/*"]
HEADER = """\
rarog includes the Rust standard library (MIT OR Apache-2.0). Portable builds also include OpenSSL (Apache-2.0;
Copyright The OpenSSL Project Authors) and LLVM's libunwind (Apache-2.0 WITH LLVM-exception).

It includes these packages:
"""


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def main(target: str) -> None:
    tree = cargo("tree", *SHIPPED, "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(cargo("metadata", "--format-version", "1", "--all-features", "--filter-platform", target))
    users: dict[str, list[str]] = defaultdict(list)
    print(HEADER)
    for package in sorted(metadata["packages"], key=lambda package: package["name"]):
        name = package["name"]
        if package["source"] is None or ((name, f"v{package['version']}") not in linked and name != OPENSSL):
            continue
        print(f"{name} {package['version']}: {package['license']}; {package['repository'] or 'no repository'}")
        folder = Path(package["manifest_path"]).parent
        for path in sorted(path for pattern in PATTERNS for path in folder.glob(pattern)):
            if NOTICE.match(path.name) and path.is_file():
                users[path.read_text(errors="replace").strip()].append(f"{name}/{path.relative_to(folder)}")
    for text, files in users.items():
        print("\n" + "=" * 80, *files, "-" * 80, text, sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
