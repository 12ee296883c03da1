//! Turns the steps of a recipe into entries of `muster.steps`, or into shell scripts for `disks`, `once` and `publish`.

use muster_cloudinit::setup::{assign, slug, unless_done};
use muster_doc::Tree;

use crate::function::Function;
use crate::model::{Step, StepKind};

/// In the script of an entry of `data`, this line follows the part that depends on variables.
pub const FIXED_PLACES: &str = "# The places that are always the same.\n";

/// How a step reaches the nodes. Texts may be templates.
#[derive(Debug)]
pub enum StepForm {
    Typed(Tree),
    CloudConfig(Tree),
    Script {
        path: String,
        text: String,
        /// The name of the reload that runs it; `None` if the owner runs it.
        reload: Option<String>,
    },
}

impl Function<'_> {
    pub fn form_of(&self, step: &Step) -> StepForm {
        let key = step.kind.key();
        let name = slug(&step.name.value);
        match step.kind {
            StepKind::Once | StepKind::Publish => StepForm::Script {
                path: format!("/etc/muster/{key}/{}/{name}", self.recipe.name),
                text: format!("#!/bin/sh\nset -e\n{}\n", step.commands),
                reload: None,
            },
            StepKind::Disk => StepForm::Script {
                path: format!("/etc/muster/disks/{name}"),
                text: unless_done(&format!("{key}-{name}"), &step.commands),
                reload: Some(format!("{key}-{name}")),
            },
            StepKind::Unit => self.with_implied(step).form(),
            _ => step.form(),
        }
    }

    /// A unit is also restarted if the recipe changes its unit file, or installs other software.
    fn with_implied(&self, unit: &Step) -> Step {
        let mut unit = unit.clone();
        let span = unit.name.span;
        let unit_file = format!("/etc/systemd/system/{}", unit.name.value);
        let own = self.parts.iter().flat_map(|part| &part.files).filter(|file| file.path.value == unit_file);
        unit.files.extend(own.map(|_| Tree::text(unit_file.as_str(), span)));

        let software = self.steps().into_iter().filter(|other| other.kind.installs() && other.each.is_none());
        let ids = software.map(|other| Tree::text(format!("{}[{}]", other.kind.key(), other.name.value), span));
        unit.settings.push(("software", Tree::seq(ids.collect(), span)));
        unit
    }
}

impl Step {
    /// For all kinds that groups can have.
    pub fn form(&self) -> StepForm {
        let span = self.name.span;
        let text = |text: &str| Tree::text(text, span);
        let name = text(&self.name.value);
        let list = |key: &str, items: Vec<Tree>| Tree::map([(key, Tree::seq(items, span))], span);
        if self.kind == StepKind::Absent {
            return StepForm::CloudConfig(Tree::map([("muster", list("absent", vec![name]))], span));
        }
        if self.kind == StepKind::FileSystem {
            let get = |key| {
                self.settings
                    .iter()
                    .find(|(known, _)| *known == key)
                    .map_or(Tree::null(span), |(_, value)| value.clone())
            };
            let fields = vec![get("device"), name, get("type"), get("options"), Tree::null(span), get("pass")];
            return StepForm::CloudConfig(list("mounts", vec![list("deferred", fields)]));
        }

        let mut keys = vec![("kind", text(self.kind.key())), ("name", name)];
        keys.extend(self.settings.iter().cloned());
        keys.extend((self.kind == StepKind::Unit).then(|| ("files", Tree::seq(self.files.clone(), span))));
        keys.extend(
            self.kind.runs_programs().then(|| ("timeout", text(&format!("{}s", self.timeout.as_secs().max(1))))),
        );
        keys.extend(self.irreversible.as_deref().map(|reason| ("irreversible", text(reason))));
        StepForm::Typed(Tree::map(keys, span))
    }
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
