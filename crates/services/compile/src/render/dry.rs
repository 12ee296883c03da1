//! Renders all templates before anything is created: once as if all nodes had joined, and once as if none had.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::{DOCUMENT_BYTES_MAX, NodeFacts};
use muster_cloudinit::setup::{Hold, Setup};
use muster_cloudinit::{CloudConfig, StepKind};
use muster_doc::{Diagnostic, codes, emit};
use muster_provider::{ImageContent, SetupScript};
use muster_types::{GroupName, NodeName};

use crate::context::{ClusterView, noting};
use crate::render::NodeConfig;
use crate::{Compiled, HookKind, Member, Members, NodeValues, OtherAddresses, RenderFault};

/// Documentation addresses (RFC 5737) as placeholders for unknown ones.
pub(super) const TRIAL_ADDRESS: [u8; 3] = [192, 0, 2];
/// The placeholder for published values.
pub(super) const TRIAL_VALUE: &str = "unknown";

/// Facts of a small machine.
fn trial_facts() -> NodeFacts {
    NodeFacts { cpus: 2, memory_bytes: 2 << 30, architecture: "x86_64".to_owned(), ..NodeFacts::default() }
}

impl Compiled {
    /// Renders the first and the last node of each group with their hooks, and records their packages.
    pub(crate) fn render_samples(&mut self) -> Vec<Diagnostic> {
        let (mut members, tried) = self.trial_members();
        let mut contents: BTreeMap<GroupName, ImageContent> = BTreeMap::new();
        let mut found = Vec::new();
        let mut following = Vec::new();
        let view = self.view(&members);
        found.extend(self.record_coverage(&view));
        for (name, group) in tried {
            let hooks = self.groups.get(&group).map_or(&[][..], |group| &group.hooks);
            // Only a plan has the answers of a survey.
            for hook in hooks.iter().filter(|hook| hook.kind != HookKind::SurveyDecide) {
                if let Err(RenderFault::Bad(mut errors)) = self.hooks(&name, hook.kind, &members) {
                    found.append(&mut errors);
                }
            }
            found.extend(self.certificates(&name, &[], OtherAddresses::default()).err().unwrap_or_default());
            let (document, asked) = noting(|| self.try_node(&name, &view));
            match document {
                Ok(document) => {
                    let content = contents.entry(group).or_default();
                    let (packages, script) = packages_for_image(&document);
                    content.packages.extend(packages);
                    content.scripts.extend(script);
                    content.scripts.extend(setup_of(&document));
                    found.extend(document.warnings);
                }
                Err(mut errors) => found.append(&mut errors),
            }
            if asked.follows {
                following.push(name);
            }
        }
        found.extend(self.empty_variables(&view));
        found.extend(self.record_open_ports(&view));
        // Templates that use joined nodes must also work when there are none.
        members.0.values_mut().for_each(|member| member.facts = None);
        let view = self.view(&members);
        for name in following {
            found.extend(self.try_node(&name, &view).map_or_else(|errors| errors, |document| document.warnings));
        }
        for (name, content) in contents {
            if let Some(group) = self.groups.get_mut(&name) {
                Arc::make_mut(&mut group.for_owner).setup = content.scripts;
                group.packages = content.packages;
            }
        }
        found
    }

    /// Checks a node's cloud-config as the node would do, and reports mistakes at their position in the file.
    fn try_node(&self, name: &NodeName, view: &Arc<ClusterView>) -> Result<CloudConfig, Vec<Diagnostic>> {
        let NodeConfig { config, warnings, .. } = self.node_config(name, view)?;
        let bytes = emit(&config).len();
        if bytes > DOCUMENT_BYTES_MAX {
            let (mib, most) = (bytes.div_ceil(1 << 20), DOCUMENT_BYTES_MAX >> 20);
            let message =
                format!("the configuration of `{name}` has {mib} MiB with all its files; the limit is {most} MiB");
            let hint = "copy files that need no template with `source` and a folder, or let the nodes download them with `url`";
            return Err(vec![Diagnostic::error(codes::YAML_TOO_LARGE, message, hint).at(config.span, "of this group")]);
        }
        let mut document = muster_cloudinit::read_document(&config)?;
        document.warnings.extend(warnings);
        Ok(document)
    }

    /// The minimum number of nodes of each group as joined members, and the nodes that are rendered.
    pub(crate) fn trial_members(&self) -> (Members, Vec<(NodeName, GroupName)>) {
        let mut members = Members::default();
        let mut tried = Vec::new();
        for spec in &self.spec.groups {
            let count = spec.population.bounds().min.max(1);
            for (name, index) in spec.first_nodes(count).into_iter().zip(1..) {
                if index == 1 || index == count {
                    tried.push((name.clone(), spec.name.clone()));
                }
                let [a, b, c] = TRIAL_ADDRESS;
                let last = u8::try_from(members.0.len() % 254 + 1).unwrap_or(1);
                let addresses = vec![IpAddr::from([a, b, c, last])];
                let values = NodeValues::placeholders(TRIAL_VALUE);
                let member = Member { group: spec.name.clone(), addresses, facts: Some(trial_facts()), values };
                members.0.insert(name, member);
            }
        }
        (members, tried)
    }
}

/// The scripts that install software, and those that keep units from starting when a machine boots from the image.
fn setup_of(document: &CloudConfig) -> impl Iterator<Item = SetupScript> {
    document.steps.iter().filter_map(|step| {
        if let Some(setup) = Setup::of(step) {
            return Some(SetupScript { name: setup.name, text: setup.for_image });
        }
        let StepKind::Unit(unit) = &step.kind else { return None };
        let Hold { path, content, .. } = Hold::of(&unit.name);
        let (folder, _) = path.rsplit_once('/')?;
        // A group may only want a unit of the system to run, which the boot needs.
        if unit.keeps_running {
            return None;
        }
        // A unit that only the configuration brings cannot start earlier.
        if !unit.can_wait() || document.step(&format!("write_files[{}]", folder.strip_suffix(".d")?)).is_some() {
            return None;
        }
        let text = format!("mkdir -p '{folder}' && cat > '{path}' <<'END'\n{content}END\n");
        Some(SetupScript { name: format!("units-{}", unit.name.trim_end_matches(".service")), text })
    })
}

/// Packages in the form that `apt-get install` accepts.
fn packages_of(document: &CloudConfig) -> impl Iterator<Item = String> {
    let packages = document.steps.iter().filter_map(|step| match &step.kind {
        StepKind::Packages(packages) => Some(&packages.packages),
        _ => None,
    });
    packages.flatten().map(|package| match &package.version {
        Some(version) => format!("{}={version}", package.name),
        None => package.name.clone(),
    })
}

/// Packages that may come from a group's repository are installed by a script, which follows those of repositories.
fn packages_for_image(document: &CloudConfig) -> (Vec<String>, Option<SetupScript>) {
    let is_first =
        |step: &muster_cloudinit::Step| matches!(&step.kind, StepKind::Repository(repository) if repository.is_first);
    let has_repository = document.steps.iter().any(is_first);
    // The scripts for pip come earlier.
    let (later, first): (Vec<_>, Vec<_>) =
        packages_of(document).partition(|name| has_repository && name != "python3-venv");
    let words: Vec<String> = later.iter().map(|name| muster_types::shell::quote(name)).collect();
    let text = format!(
        "apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install {}\n",
        words.join(" ")
    );
    (first, (!later.is_empty()).then(|| SetupScript { name: "repositories_packages".to_owned(), text }))
}
