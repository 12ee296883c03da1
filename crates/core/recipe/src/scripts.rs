//! Writes the shell scripts for the steps of a recipe. Agents get them as ordinary files and reloads, so every version of the
//! agent can run them.

use muster_doc::Tree;

use crate::function::Function;
use crate::model::{Step, StepKind};

/// Scripts in this folder install software. They do nothing on a node whose image was built with the same script.
pub const SETUP_FOLDER: &str = "/etc/muster/setup";
/// The name of the drop-in file that keeps a unit from starting until it is configured.
pub const HOLD_FILE: &str = "muster-configured.conf";
/// In the script of an entry of `data`, this line follows the part that depends on variables.
pub const FIXED_PLACES: &str = "# The places that are always the same.\n";
const UNITS_DONE: &str = "/var/lib/muster-units";

/// A step as a file on the nodes.
#[derive(Debug)]
pub struct Script<'r> {
    pub step: &'r Step,
    pub path: String,
    /// May be a template.
    pub text: String,
    /// The other files whose changes run it again.
    pub watched: Vec<Tree>,
}

impl Script<'_> {
    /// The name of the reload that runs it; `None` if the owner runs it.
    pub fn reload(&self) -> Option<String> {
        let name = slug(&self.step.name.value);
        (self.step.kind < StepKind::Once).then(|| format!("{}-{name}", self.step.kind.key()))
    }

    /// For a unit: the path and the content of the file that keeps it from starting before this script has run.
    pub fn hold(&self) -> Option<(String, String)> {
        let name = &self.step.name.value;
        let path = format!("/etc/systemd/system/{name}.service.d/{HOLD_FILE}");
        let text = format!("[Unit]\nConditionPathExists={UNITS_DONE}/{name}\n");
        matches!(self.step.kind, StepKind::Unit { .. }).then_some((path, text))
    }
}

impl<'r> Function<'r> {
    /// In the order in which they run.
    pub fn scripts(&self) -> Vec<Script<'r>> {
        let mut scripts: Vec<Script<'r>> = Vec::new();
        for step in self.steps() {
            let (key, name, commands) = (step.kind.key(), slug(&step.name.value), &step.commands);
            let mut watched = Vec::new();
            let (path, text) = match step.kind {
                StepKind::Unit { reloads } => {
                    watched = self.watched(step, &scripts);
                    (format!("/etc/muster/units/{name}"), unit(step, &watched, reloads))
                }
                StepKind::Once | StepKind::Publish => (
                    format!("/etc/muster/{key}/{}/{name}", self.recipe.name),
                    format!("#!/bin/sh\nset -e\n{commands}\n"),
                ),
                StepKind::Disk => {
                    (format!("/etc/muster/disks/{name}"), unless_done(&format!("{key}-{name}"), commands))
                }
                _ => (format!("{SETUP_FOLDER}/{key}-{name}"), unless_done(&format!("{key}-{name}"), commands)),
            };
            scripts.push(Script { step, path, text, watched });
        }
        scripts
    }

    /// A unit is also restarted if the recipe changes its unit file, or installs other software.
    fn watched(&self, unit: &Step, earlier: &[Script<'_>]) -> Vec<Tree> {
        let own = format!("/etc/systemd/system/{}.service", unit.name.value);
        let files = self.parts.iter().flat_map(|part| &part.files).map(|file| &file.path.value);
        let software = earlier.iter().filter(|script| script.step.kind.installs()).map(|script| &script.path);
        let implied = files.filter(|path| **path == own).chain(software);
        unit.files.iter().cloned().chain(implied.map(|path| Tree::text(path.clone(), unit.name.span))).collect()
    }
}

/// `/opt/app` becomes `opt-app`.
fn slug(name: &str) -> String {
    name.trim_start_matches('/').replace('/', "-")
}

/// Sets a shell variable to a text that may be a template, so that its result needs no quoting.
fn assign(variable: &str, text: &str) -> String {
    format!("{variable}=$(cat <<'END_OF_VALUE'\n{text}\nEND_OF_VALUE\n)")
}

/// A script that does nothing if the same script has succeeded before.
fn unless_done(name: &str, commands: &str) -> String {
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

/// Starts a unit, and restarts it only if its files have changed: the script also runs when another service of the node fails,
/// and when a new version of this program writes it differently.
fn unit(step: &Step, watched: &[Tree], reloads: bool) -> String {
    let (name, before) = (&step.name.value, assign("before", &step.commands));
    let files = assign("files", &watched.iter().filter_map(Tree::as_str).collect::<Vec<_>>().join("\n"));
    let change = if reloads { "reload-or-restart" } else { "restart" };
    format!(
        r#"#!/bin/sh
set -e
unit={name}.service record={UNITS_DONE}/{name}
if [ ! -d /run/systemd/system ]; then
  echo "$unit needs systemd, which this node does not run: use an image such as debian-12" >&2
  exit 1
fi
if [ "${{1-}}" = check ]; then
  state=$(systemctl is-active $unit) && exit 0
  echo "$unit is $state: $(journalctl --quiet --output=cat --lines=2 _SYSTEMD_UNIT=$unit | tr '\n' ' ')"
  exit 1
fi
{files}
{before}
sum=$( (printf '%s\n' "$before"; printf '%s\n' "$files" | xargs -d '\n' cat 2>/dev/null) | sha256sum)
action={change}
if [ "$(cat $record 2>/dev/null)" = "$sum" ]; then
  systemctl is-active --quiet $unit && exit 0
  action=start
fi
(eval "$before")
mkdir -p {UNITS_DONE}
touch $record
systemctl daemon-reload
systemctl reset-failed $unit 2>/dev/null || true
systemctl enable --quiet $unit
since=$(date +%s)
if ! systemctl --quiet $action $unit 2>/dev/null; then
  echo "$unit does not start:" >&2
  journalctl --sync || true
  journalctl --quiet --output=cat --since=@"$since" --unit=$unit | tail -n 18 >&2
  exit 1
fi
echo "$sum" > $record
"#
    )
}

pub(crate) fn pip(folder: &str, requirements: &str) -> String {
    let requirements = assign("requirements", requirements);
    format!(
        r#"{requirements}
python3 -m venv {folder}
printf '%s\n' "$requirements" > {folder}/requirements.txt
{folder}/bin/pip install --no-cache-dir --disable-pip-version-check --progress-bar off -r {folder}/requirements.txt"#
    )
}

pub(crate) fn archive(folder: &str, url: &str, sha256: &str, strip: u16) -> String {
    let (url, sha256) = (assign("url", url), assign("wanted", sha256));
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
mkdir -p {folder}
tar --extract --no-same-owner --strip-components={strip} --directory={folder} --file="$file""#
    )
}

/// The key that signs an apt repository, in ASCII armour.
pub(crate) enum SigningKey {
    Url(String),
    Text(String),
}

pub(crate) fn repository(name: &str, source: &str, key: &SigningKey, packages: &str) -> String {
    let keyring = format!("/etc/apt/keyrings/{name}.asc");
    let key = match key {
        SigningKey::Url(url) => {
            let curl = "curl --fail --silent --show-error --location --retry 3 --proto-redir =https";
            format!("{}\n{curl} --output {keyring} --url \"$url\"", assign("url", url))
        }
        SigningKey::Text(text) => format!("{}\nprintf '%s\\n' \"$key\" > {keyring}", assign("key", text)),
    };
    let (source, packages) = (assign("source", source), assign("packages", packages));
    format!(
        r#"{source}
{packages}
mkdir -p /etc/apt/keyrings
{key}
chmod 644 {keyring}
echo "deb [signed-by={keyring}] $source" > /etc/apt/sources.list.d/{name}.list
export DEBIAN_FRONTEND=noninteractive
apt-get --quiet --option=APT::Update::Error-Mode=any update
set -f
apt-get --quiet --assume-yes --option=Dpkg::Options::=--force-confold --option=DPkg::Lock::Timeout=600 install -- $packages"#
    )
}

/// Nodes whose root is an overlay offer a real file system at `/run/muster-disk`; on others, the root is one already.
pub(crate) fn disk(folder: &str) -> String {
    let source = format!("/run/muster-disk/{}", slug(folder));
    format!(
        r"mkdir -p {folder}
if [ -d /run/muster-disk ] && [ -d /run/systemd/system ] && ! mountpoint --quiet {folder}; then
  cp -aT {folder} {source}
  grep -qs '^{source} ' /etc/fstab || echo '{source} {folder} none bind' >> /etc/fstab
  mount --bind {source} {folder}
fi"
    )
}

/// Prints those of the paths that are or contain a file, and runs the command. Packages bring empty folders.
pub(crate) fn find_data<'a>(paths: impl Iterator<Item = &'a str>, command: &str) -> String {
    const LIST: &str = r#"
if [ -e "$path" ]; then
  first=$(find -H "$path" ! -type d -print -quit)
  [ -z "$first" ] || echo "$path"
fi
"#;
    let parts = paths.map(|path| assign("path", path) + LIST).chain([format!("(\n:\n{command}\n)\n")]);
    let (variable, fixed): (Vec<String>, Vec<String>) = parts.partition(|part| muster_doc::read::is_template(part));
    variable.concat() + FIXED_PLACES + &fixed.concat()
}
