//! Leaves the modules for configuration management to the machine's own cloud-init.
//!
//! Their settings contain keys, so they cannot be user data. They are written to cloud-init's configuration instead.

use muster_doc::{Tree, codes, emit};

use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::{FileStep, Followed, Reload, StepKind};

/// In the order in which cloud-init runs them.
const MODULES: [&str; 3] = ["puppet", "chef", "salt_minion"];

pub(crate) fn read(fields: &mut Fields, tree: &Tree) -> Vec<Draft> {
    let mut drafts = Vec::new();
    for module in MODULES {
        let Some(settings) = present(tree, module) else { continue };
        let message = format!("`{module}` has an effect only on machines that have cloud-init, as those of clouds do");
        fields.warning(codes::CLOUD_KEY_NOT_DONE, settings.span, message, "on others, use runcmd or write_files");
        let path = format!("/etc/cloud/cloud.cfg.d/90-muster-{module}.cfg");
        let file = FileStep {
            path: path.clone(),
            content: emit(&Tree::map([(module, settings.clone())], settings.span)).into_bytes(),
            append: false,
            is_once: false,
            mode: Some(0o600),
            private_mode: None,
            owner: None,
            followed: Followed::No,
        };
        drafts.push(Draft::converge(format!("{module}[settings]"), StepKind::File(file)));
        let run = Reload::of_files(vec![path], command(module));
        drafts.push(Draft::once(module, StepKind::Reload(run), true));
    }
    drafts
}

/// The exit code of `status` is about the boot, and says nothing about the module.
fn command(module: &str) -> String {
    format!(
        "if command -v cloud-init >/dev/null; then\n\
         echo 'waiting until cloud-init has finished the boot'; cloud-init status --wait >/dev/null || true\n\
         cloud-init single --name {module} --frequency always\n\
         else echo 'this machine has no cloud-init: {module} is skipped'; fi"
    )
}
