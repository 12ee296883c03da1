//! Finds the version that a compiled file would become, and the versions of other authors that it takes back.

use std::collections::BTreeMap;
use std::path::Path;

use muster_app::error::Failure;
use muster_app::outcome::VersionResult;
use muster_engine::compile::Compiled;
use muster_types::Timestamp;

use crate::context::Context;
use crate::file::{origin, secrets};
use crate::state::author;
use crate::versions::bundle::Bundle;
use crate::versions::history::History;
use crate::versions::index::{Index, Version};
use crate::versions::undo::{self, Undone};

/// The version that a file stands for.
pub(crate) struct Target {
    /// It has the number of the latest version if it has that content.
    pub(crate) version: Version,
    pub(crate) bundle: Bundle,
}

impl Target {
    pub(crate) fn new(history: &History, compiled: &Compiled, context: &Context) -> Result<Self, Failure> {
        let index = &history.index;
        let bundle = match compiled.version {
            Some(number) => Bundle {
                retained: compiled.retained.clone(),
                kept_defaults: Some(compiled.kept_defaults.clone()),
                ..history.bundle(number)?
            },
            None => Bundle::collect(compiled, context)?,
        };
        let digest = bundle.digest(&*compiled.content_source())?;
        let secrets: Vec<String> = secrets::changed_for_nodes(compiled, context)?.into_keys().collect();
        let is_new = !index.is_latest(&digest, &secrets);

        let mut version = Version {
            number: index.latest_number() + u64::from(is_new),
            author: Some(author::of(context)),
            program: Some(env!("CARGO_PKG_VERSION").to_owned()),
            base: index.current,
            secrets,
            digest,
            ..Version::default()
        };
        if let Some(number) = compiled.version {
            version.restores = Some(number).filter(|number| *number != version.number);
            version.commit.clone_from(&history.version(number)?.commit);
        } else {
            let file = Path::new(&compiled.path);
            version.add_checkout(&origin::checkout(file, context));
            version.commit = is_new.then(|| origin::commit(file, context)).flatten();
        }
        Ok(Self { version, bundle })
    }

    pub(crate) fn undone(
        &self,
        history: &History,
        compiled: &Compiled,
        context: &Context,
    ) -> Result<Vec<Undone>, Failure> {
        let file = Path::new(&compiled.path);
        let has_commit = |version: &Version| !origin::lacks_commit(file, version.commit.as_deref(), context);
        let returning =
            if self.version.secrets.is_empty() { BTreeMap::new() } else { secrets::returning(compiled, context)? };
        let mut undone = undo::find(history, &self.version, (&self.bundle, &*compiled.content_source()), has_commit)?;
        undo::add_for_secrets(&mut undone, &history.index, &self.version, &returning);
        Ok(undone)
    }

    pub(crate) fn add_to(&self, index: &mut Index, result: VersionResult) {
        match index.versions.last_mut().filter(|latest| latest.number == self.version.number) {
            Some(latest) => {
                latest.set_result(result);
                if let Some(checkout) = self.version.checkouts.first() {
                    latest.add_checkout(checkout);
                }
            }
            None => index.versions.push(Version { at: Some(Timestamp::now()), result, ..self.version.clone() }),
        }
    }
}

/// Whether a file takes back a version of another author.
pub(crate) fn undoes_others(history: &History, compiled: &Compiled, context: &Context) -> Result<bool, Failure> {
    Ok(!Target::new(history, compiled, context)?.undone(history, compiled, context)?.is_empty())
}
