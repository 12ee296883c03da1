//! Writes the text of each script. No byte may change: images would be rebuilt, and the scripts of `disks` would run again.

use muster_types::shell::quote;

use crate::{Repository, SigningKey};

/// `/opt/app` becomes `opt-app`.
pub fn slug(name: &str) -> String {
    name.trim_start_matches('/').replace('/', "-")
}

/// Sets a shell variable to a text that may be a template, so that its result needs no quoting.
pub fn assign(variable: &str, text: &str) -> String {
    format!("{variable}=$(cat <<'END_OF_VALUE'\n{text}\nEND_OF_VALUE\n)")
}

/// A script that does nothing if the same script has succeeded before.
pub fn unless_done(name: &str, commands: &str) -> String {
    format!(
        r#"#!/bin/sh
set -eu
record=/var/lib/muster-setup/{name} sum=$(sha256sum < "$0")
[ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
{commands}
mkdir -p /var/lib/muster-setup
echo "$sum" > $record
"#
    )
}

pub(super) fn pip(folder: &str, requirements: &str) -> String {
    let requirements = assign("requirements", requirements);
    format!(
        r#"{requirements}
python3 -m venv {folder}
printf '%s\n' "$requirements" > {folder}/requirements.txt
{folder}/bin/pip install --no-cache-dir --disable-pip-version-check --progress-bar off -r {folder}/requirements.txt"#
    )
}

pub(super) fn archive(folder: &str, url: &str, sha256: &str, strip: u16) -> String {
    let (url, sha256) = (assign("url", url), assign("wanted", sha256));
    // The shell and the option `--directory` would both take a backslash for the start of an escape sequence.
    let (folder, entering, option) = if folder.contains('\\') {
        ("its folder", format!("mkdir -p {0}\ncd {0}", quote(folder)), String::new())
    } else {
        (folder, format!("mkdir -p {folder}"), format!(" --directory={folder}"))
    };
    format!(
        r#"{url}
{sha256}
file=$(mktemp -p /var/tmp)
trap 'rm -f "$file"' EXIT
curl --fail --silent --show-error --location --retry 3 --output "$file" --url "$url"
found=$(sha256sum < "$file" | cut -d ' ' -f 1)
if [ "$found" != "$(echo "$wanted" | tr A-F a-f)" ]; then
  echo "the archive for {folder} has the SHA-256 $found, not $wanted" >&2
  exit 1
fi
{entering}
tar --extract --no-same-owner --strip-components={strip}{option} --file="$file""#
    )
}

pub(super) fn repository(name: &str, source: &str, key: &SigningKey, packages: &str) -> String {
    let keyring = format!("/etc/apt/keyrings/{name}.asc");
    let key = match key {
        SigningKey::Url(url) => {
            let curl = "curl --fail --silent --show-error --location --retry 3 --proto-redir =https";
            format!("{}\n{curl} --output {keyring} --url \"$url\"", assign("url", url))
        }
        SigningKey::Text(text) => format!("{}\nprintf '%s\\n' \"$key\" > {keyring}", assign("key", text)),
    };
    let (options, source) = Repository::split_options(source);
    let options = if options.is_empty() { options } else { format!("\"{}\"", quote(&options)) };
    let (source, packages) = (assign("source", source), assign("packages", packages));
    format!(
        r#"{source}
{packages}
mkdir -p /etc/apt/keyrings
{key}
chmod 644 {keyring}
echo "deb [signed-by={keyring}{options}] $source" > /etc/apt/sources.list.d/{name}.list
export DEBIAN_FRONTEND=noninteractive
apt-get --quiet --option=APT::Update::Error-Mode=any update
set -f
apt-get --quiet --assume-yes --option=Dpkg::Options::=--force-confold --option=DPkg::Lock::Timeout=600 install -- $packages"#
    )
}
