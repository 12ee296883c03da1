//! Saves plans to files with `plan -o`, and checks in `up FILE.plan` that nothing has changed since.

mod place;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::Preconditions;
use muster_plan::Plan;
use muster_store::ProviderChoice;
use muster_types::{ClusterName, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

pub use place::Place;

use crate::context::Context;
use crate::file::read::ReadOptions;
use crate::guards::content::Content;

const VERSION: u32 = 2;
/// File extension of saved plans.
const ENDING: &str = "plan";
/// Maximum size of a plan file.
pub const BYTES_MAX: u64 = 64 << 20;
/// Maximum number of differences to print.
const ACTIONS_SHOWN_MAX: usize = 10;

/// Contains no secrets, but is private because it describes a cluster in detail.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlanFile {
    muster_plan: u32,
    made_at: Timestamp,
    cluster: ClusterName,
    provider: String,
    #[serde(default)]
    provider_choice: ProviderChoice,
    #[serde(flatten)]
    place: Place,
    /// The values of `--image`, `--profile` and `--name`.
    image: Option<String>,
    #[serde(default)]
    profiles: Vec<String>,
    #[serde(default)]
    name: Option<ClusterName>,
    /// Nodes whose replacement was requested.
    pub replace: BTreeSet<NodeName>,
    /// Those that `--limit` leaves out.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excluded: BTreeSet<NodeName>,
    /// `None` in format 1.
    #[serde(default)]
    content: Option<Content>,
    /// SHA-256 of `reality`.
    reality_hash: String,
    reality: Preconditions,
    /// SHA-256 of the plan.
    hash: String,
    /// The document of `plan --json`.
    plan: serde_json::Value,
}

/// A new plan, to compare with.
pub struct Made<'a> {
    pub plan: &'a Plan,
    pub reality: &'a Preconditions,
    pub content: &'a Content,
}

/// Checks the extension, by which `up` recognises a plan.
pub fn check_name(path: &Path) -> Result<(), Failure> {
    if path.extension().is_some_and(|ending| ending == ENDING) {
        return Ok(());
    }
    let hint = format!("name it for example {}.{ENDING}", path.with_extension("").display());
    Err(Failure::usage(format!("the name of a plan must end with `.{ENDING}`, but it is {}", path.display()), hint))
}

impl PlanFile {
    pub fn new(
        place: Place,
        reading: &ReadOptions,
        policy: &muster_plan::Policy,
        made: &Made<'_>,
    ) -> Result<Self, Failure> {
        Ok(Self {
            muster_plan: VERSION,
            made_at: Timestamp::now(),
            cluster: made.plan.cluster().clone(),
            provider: made.plan.provider().to_owned(),
            provider_choice: reading.provider.clone().map_or(ProviderChoice::File, ProviderChoice::Given),
            place,
            image: reading.image.clone(),
            profiles: reading.profiles.clone(),
            name: reading.name.clone(),
            replace: policy.replace.clone(),
            excluded: policy.excluded.clone().unwrap_or_default(),
            content: Some(made.content.clone()),
            reality_hash: made.reality.hash(),
            reality: made.reality.clone(),
            hash: made.plan.hash().to_owned(),
            plan: serde_json::to_value(made.plan).map_err(anyhow::Error::from)?,
        })
    }

    /// The cluster file.
    pub fn file(&self) -> &Path {
        &self.place.file
    }

    /// The options for reading the cluster file.
    pub fn reading(&self) -> ReadOptions {
        let provider = self.provider_choice.overriding(&self.provider);
        let (nodes, image) = (self.place.nodes.clone(), self.image.clone());
        let (name, profiles) = (self.name.clone(), self.profiles.clone());
        ReadOptions { provider, nodes, profiles, image, name, ..ReadOptions::default() }
    }

    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        let text = serde_json::to_vec_pretty(self).map_err(anyhow::Error::from)?;
        muster_stdx::write_atomic(&std::path::absolute(path)?, &text, 0o600)?;
        Ok(())
    }

    /// Returns `None` if the file is not a plan. Fails if its cluster file cannot be found.
    pub fn read(path: &Path, context: &Context) -> Result<Option<Self>, Failure> {
        if path.extension().is_none_or(|ending| ending != ENDING) {
            return Ok(None);
        }
        let bad = |message: String| {
            Failure::new(message, "create it again: `muster plan -o FILE.plan`", ExitStatus::BAD_FILE)
        };
        let place = context.reach.as_ref().map_or_else(|| Ok(path.to_owned()), |reach| reach.leads(path));
        let file = place.and_then(fs_err::File::open).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => bad(format!("there is no file {}", path.display())),
            _ => bad(error.to_string()),
        })?;
        let text = muster_stdx::read_at_most(file, BYTES_MAX)?;
        let text = text.ok_or_else(|| bad(format!("{} is too large for a plan", path.display())))?;
        let version = serde_json::from_slice::<serde_json::Value>(&text)
            .ok()
            .and_then(|document| document.get("muster_plan").and_then(serde_json::Value::as_u64));
        match version {
            Some(version) if (1..=u64::from(VERSION)).contains(&version) => {}
            Some(version) => {
                let known = format!(
                    "{} has format version {version}, but this program supports only 1 to {VERSION}",
                    path.display()
                );
                return Err(bad(known));
            }
            None => return Err(bad(format!("{} was not written by `muster plan -o`", path.display()))),
        }
        let mut plan: Self =
            serde_json::from_slice(&text).map_err(|error| bad(format!("cannot parse {}: {error}", path.display())))?;
        if plan.reality.hash() != plan.reality_hash || plan.content.is_some() != (plan.muster_plan > 1) {
            return Err(bad(format!("{} was changed after it was written", path.display())));
        }
        plan.find_file(path, context)?;
        Ok(Some(plan))
    }

    fn find_file(&mut self, plan: &Path, context: &Context) -> Result<(), Failure> {
        let candidates = self.place.candidates(plan);
        let describes = |file: &&PathBuf| {
            context.quiet().described(Some(file)).is_ok_and(|name| name == self.cluster || self.name.is_some())
        };
        // The compiler explains what is wrong with a file at the original place.
        let original = candidates.last().filter(|file| context.reach.is_none() && file.exists());
        let Some(file) = candidates.iter().find(describes).or(original) else {
            let places: Vec<String> = candidates.iter().map(|file| file.display().to_string()).collect();
            let message =
                format!("the plan needs the file of cluster {}, which is not at {}", self.cluster, places.join(" or "));
            return Err(Failure::usage(message, "apply it in a checkout of the commit from which it was made"));
        };

        let file = context.reach.as_ref().map_or_else(|| Ok(file.clone()), |reach| reach.leads(file))?;
        self.place.move_to(file);
        Ok(())
    }

    /// Lists the differences in what nodes would get, and in the version from which the plan starts.
    fn other_content(&self, now: &Made<'_>) -> Vec<String> {
        let Some(saved) = &self.content else { return vec!["it was made by another release of Muster".to_owned()] };

        let mut differences = Vec::new();
        let base = self.plan["from_version"].as_u64();
        match (base, now.plan.base_version()) {
            // The digests of a new cluster have no key, so they cannot be compared with later ones.
            (None, Some(_)) => return vec!["the cluster has been created since".to_owned()],
            (Some(_), None) => return vec!["the cluster has been removed since, or is in another state".to_owned()],
            (Some(base), Some(latest)) if base != latest => {
                differences
                    .push(format!("it starts from version {base}, but the latest is {latest}; see `muster history`"));
            }
            _ => {}
        }
        if saved.program != now.content.program {
            differences.push(format!("it was made by Muster {}, and this is {}", saved.program, now.content.program));
        } else if saved.files != now.content.files {
            differences.push(format!("{} or a file that it refers to was edited", self.file().display()));
        }
        if saved.secrets != now.content.secrets {
            differences.push("a secret has another value".to_owned());
        }
        differences
    }

    /// Fails if anything that the plan is based on has changed.
    pub fn check(&self, now: &Made<'_>) -> Result<(), Failure> {
        let mut moved = self.other_content(now);
        moved.extend(self.reality.moved(now.reality));
        if now.plan.hash() != self.hash && moved.is_empty() {
            moved = self.other_actions(now.plan);
        }
        if moved.is_empty() {
            return Ok(());
        }
        let message = format!(
            "the plan of {} is outdated:\n  {}",
            self.made_at.strftime("%Y-%m-%d %H:%M:%S UTC"),
            moved.join("\n  ")
        );
        Err(Failure::new(
            message,
            "review a new plan: `muster plan`, with `-o FILE.plan` to save it",
            ExitStatus::FAILED,
        )
        .because(ErrorCode::PlanChanged))
    }

    /// Lists the differences between the actions, if there is no other explanation.
    fn other_actions(&self, plan: &Plan) -> Vec<String> {
        let line = |node: &str, verb: &str, reason: &str| format!("{node}: {verb}: {reason}");
        let now: Vec<String> = plan
            .actions()
            .iter()
            .map(|action| line(action.node.as_str(), action.verb.as_str(), &action.reason))
            .collect();
        let text = |action: &serde_json::Value, key: &str| {
            action.get(key).and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
        };
        let actions = self.plan.get("actions").and_then(serde_json::Value::as_array).cloned().unwrap_or_default();
        let before: Vec<String> = actions
            .iter()
            .map(|action| line(&text(action, "node"), &text(action, "verb"), &text(action, "reason")))
            .collect();
        let gone = before.iter().filter(|line| !now.contains(line)).map(|line| format!("removed: {line}"));
        let new = now.iter().filter(|line| !before.contains(line)).map(|line| format!("added: {line}"));
        let mut other: Vec<String> = gone.chain(new).take(ACTIONS_SHOWN_MAX).collect();
        let saved = self.plan.get("changes").and_then(serde_json::Value::as_array).cloned().unwrap_or_default();
        let changes = plan.changes().iter();
        let new = changes.filter(|change| !serde_json::to_value(change).is_ok_and(|change| saved.contains(&change)));
        other.extend(new.take(ACTIONS_SHOWN_MAX).map(|change| format!("added: {change}")));
        if other.is_empty() {
            other.push("the order, the images, the cloud account or other entries of the plan changed".to_owned());
        }
        other
    }
}
