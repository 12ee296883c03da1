//! Turns the steps of a recipe into entries of `muster.steps`, or into shell scripts for `disks`, `once` and `publish`.

use muster_cloudinit::scripted::{assign, slug, unless_done};
use muster_doc::Tree;

use crate::function::Function;
use crate::model::{Step, StepKind};

/// In the script of an entry of `data`, this line follows the part that depends on variables.
pub const FIXED_PLACES: &str = "# The places that are always the same.\n";

/// How a step reaches the nodes. Texts may be templates.
#[derive(Debug)]
pub enum StepForm {
    Typed(Tree),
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
            StepKind::Repository | StepKind::Archive | StepKind::Pip | StepKind::Unit => {
                StepForm::Typed(self.entry(step))
            }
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
        }
    }

    fn entry(&self, step: &Step) -> Tree {
        let span = step.name.span;
        let text = |text: &str| Tree::text(text, span);
        let mut keys = vec![("kind", text(step.kind.key())), ("name", text(&step.name.value))];
        keys.extend(step.settings.iter().map(|(key, value)| (*key, text(value))));

        // A unit is also restarted if the recipe changes its unit file, or installs other software.
        if step.kind == StepKind::Unit {
            let unit_file = format!("/etc/systemd/system/{}", step.name.value);
            let own = self.parts.iter().flat_map(|part| &part.files).filter(|file| file.path.value == unit_file);
            let files = step.files.iter().cloned().chain(own.map(|_| text(&unit_file)));
            keys.push(("files", Tree::seq(files.collect(), span)));

            let software = self.steps().into_iter().filter(|other| other.kind.installs());
            let ids = software.map(|other| text(&format!("{}[{}]", other.kind.key(), other.name.value)));
            keys.push(("software", Tree::seq(ids.collect(), span)));
        }
        keys.push(("timeout", text(&format!("{}s", step.timeout.as_secs().max(1)))));
        keys.extend(step.irreversible.as_deref().map(|reason| ("irreversible", text(reason))));
        Tree::map(keys, span)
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
