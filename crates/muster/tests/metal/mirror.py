"""mirror.py FOLDER [UDEBS]: makes an unsigned mirror of Debian 12 with the packages of a small installation.

The packages come from this machine's own source, and apt verifies them. Not every source has the components of the
installer; the folder UDEBS replaces them.
"""

import hashlib
import shutil
import subprocess
import sys
from email.parser import HeaderParser
from email.utils import formatdate
from pathlib import Path

SYSTEM = [
    "?essential",
    "?priority(required)",
    "?priority(important)",
    "usr-is-merged",
    "linux-image-amd64",
    "busybox",
    "zstd",
    "grub-pc",
    "console-setup",
    "locales",
]
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def read(*words: str, folder: Path | None = None) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, cwd=folder).stdout


def sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def private_apt(work: Path, component: str) -> list[str]:
    """Returns the options of an apt that knows only this component, and has nothing installed."""
    addresses = read("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian").split()
    address = next(address for address in addresses if "security" not in address)
    for name in ("lists/partial", "archives/partial"):
        (work / name).mkdir(parents=True, exist_ok=True)
    (work / "sources.list").write_text(f"deb [arch=amd64 signed-by={KEYRING}] {address} bookworm {component}\n")
    options = [
        f"-oDir::State={work}",
        f"-oDir::Cache={work}",
        f"-oDir::Etc::SourceList={work}/sources.list",
        "-oDir::Etc::SourceParts=/dev/null",
        "-oDir::State::status=/dev/null",
        "-oAPT::Sandbox::User=root",
    ]
    read("apt-get", *options, "update")
    return options


def add_system(mirror: Path, work: Path) -> str:
    """Returns the index. It has Debian's own entries, whose priorities select the base system."""
    options = private_apt(work, "main")
    read("apt-get", *options, "install", "--download-only", "--yes", "--no-install-recommends", *SYSTEM)
    files = {sha256(path): path for path in work.glob("archives/*.deb")}
    index = ""
    for entry in read("apt-cache", *options, "dumpavail").strip().split("\n\n"):
        fields = HeaderParser().parsestr(entry)
        if file := files.get(fields["SHA256"]):
            target = mirror / fields["Filename"]
            target.parent.mkdir(parents=True, exist_ok=True)
            target.hardlink_to(file)
            index += f"{entry}\n\n"
    return index


def download_installer(work: Path) -> Path:
    options = private_apt(work, "main/debian-installer")
    read("apt-get", *options, "download", "?section(debian-installer)", folder=work / "archives")
    return work / "archives"


def add_installer(mirror: Path, udebs: Path) -> str:
    """Returns the index."""
    (mirror / "udebs").mkdir()
    for file in udebs.glob("*.udeb"):
        shutil.copy(file, mirror / "udebs" / file.name.replace("%", ""))
    return read("dpkg-scanpackages", "--type", "udeb", "udebs", folder=mirror)


def main() -> None:
    folder = Path(sys.argv[1]).resolve()
    mirror = folder / "debian"
    shutil.rmtree(mirror, ignore_errors=True)
    udebs = Path(sys.argv[2]) if len(sys.argv) > 2 else download_installer(folder / "installer")
    indexes = {
        "main/binary-amd64/Release": "Archive: oldstable\nComponent: main\nArchitecture: amd64\n",
        "main/binary-amd64/Packages": add_system(mirror, folder / "system"),
        "main/debian-installer/binary-amd64/Packages": add_installer(mirror, udebs),
    }

    suite = mirror / "dists/bookworm"
    release = "Origin: Debian\nSuite: oldstable\nCodename: bookworm\nArchitectures: amd64\nComponents: main\n"
    release += f"Date: {formatdate(usegmt=True)}\nSHA256:\n"
    for name, text in indexes.items():
        index = suite / name
        index.parent.mkdir(parents=True, exist_ok=True)
        index.write_text(text)
        release += f" {sha256(index)} {index.stat().st_size} {name}\n"
    (suite / "Release").write_text(release)
    (mirror / "dists/oldstable").symlink_to("bookworm")


if __name__ == "__main__":
    main()
