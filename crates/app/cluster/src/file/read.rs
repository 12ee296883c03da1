//! Reads and checks cluster files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths;
use muster_engine::compile::files::Files;
use muster_engine::compile::{self, Compiled, KeptDefaults, Retained};
use muster_files::{Disk, Reach};
use muster_provider::Factory;
use muster_store::{ClusterRecord, ProviderChoice, Reading};
use muster_types::ClusterName;

use crate::context::Context;
use crate::file::kept_defaults;
use crate::versions::copy_list::CopyList;

/// Maximum size of a cluster file.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The folder in the cache with the hashes of copied files.
const HASH_CACHE: &str = "file-hashes";

/// The value of `--provider` that ends an earlier choice.
const AS_IN_FILE: &str = "file";

/// How to read a cluster file. Each value replaces that of the file.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    pub provider: Option<String>,
    /// The node definitions of an Occopus infrastructure.
    pub nodes: Option<PathBuf>,
    /// Applied in this order.
    pub profiles: Vec<String>,
    pub image: Option<String>,
    pub name: Option<ClusterName>,
    /// Whether nodes run an agent.
    pub agent: Option<bool>,
    pub retained: Retained,
    /// The values that an existing cluster has in place of the defaults.
    pub kept_defaults: KeptDefaults,
}

impl ReadOptions {
    /// Whether an option is set that selects what to read.
    pub fn is_given(&self) -> bool {
        let is_named = self.provider.is_some() || self.name.is_some();
        is_named || self.nodes.is_some() || self.image.is_some() || !self.profiles.is_empty()
    }
}

impl Context {
    /// Reads and checks a cluster file; default: `cluster.yaml` in the current folder. `-` is standard input.
    pub fn compile(&self, file: Option<&Path>, reading: &ReadOptions) -> Result<Compiled, Failure> {
        self.compile_source(source(file, self.reach.as_ref())?, reading)
    }

    /// The same with the cluster's kept defaults, and with the `--provider` of its last `up` unless one is given.
    pub(crate) async fn compile_for_cluster(
        &self,
        file: Option<&Path>,
        reading: &ReadOptions,
    ) -> Result<Compiled, Failure> {
        let source = source(file, self.reach.as_ref())?;
        let mut reading = self.with_kept_defaults(&source, reading)?;
        if reading.provider.is_none()
            && self.has_state()
            && let Some(name) = reading.name.clone().or_else(|| self.name_in(&source))
            && let Some(record) = self.store()?.cluster(&name).await?
            && let ProviderChoice::Given(provider) = record.reading.provider
        {
            let undo = format!("`--provider {AS_IN_FILE}` returns to that of the file");
            self.reporter.detail(&format!("{name} keeps `--provider {provider}` of its last `up`; {undo}"));
            reading.provider = Some(provider);
        }
        self.compile_source(source, &reading)
    }

    fn name_in(&self, source: &compile::Source) -> Option<ClusterName> {
        match self.format(source) {
            Some(format) => format.cluster_name(source),
            None => compile::cluster_name(source),
        }
    }

    /// The same for commands that only read the file, which need not have its provider.
    pub fn compile_to_read(&self, file: Option<&Path>, reading: &ReadOptions) -> Result<Compiled, Failure> {
        let source = source(file, self.reach.as_ref())?;
        let compiled = self.allowing_missing_providers(|factories| {
            self.compile_with(source.clone(), &self.files()?, reading, factories)
        });
        compiled.inspect(|compiled| self.show_warnings(compiled))
    }

    pub fn compile_source(&self, source: compile::Source, reading: &ReadOptions) -> Result<Compiled, Failure> {
        self.compile_with(source, &self.files()?, reading, &self.factories()?)
            .inspect(|compiled| self.show_warnings(compiled))
    }

    /// The same as `compile` without warnings. `files` then knows what was read, also if the cluster file has mistakes.
    pub fn compile_from(
        &self,
        file: &Path,
        files: &Arc<dyn Files>,
        reading: &ReadOptions,
    ) -> Result<Compiled, Failure> {
        self.compile_with(source(Some(file), self.reach.as_ref())?, files, reading, &self.factories()?)
    }

    /// The files that a cluster file of this command may refer to.
    pub fn files(&self) -> Result<Arc<dyn Files>, Failure> {
        let Some(reach) = self.reach.clone() else { return Ok(Disk::with_cache(self.paths.cache.join(HASH_CACHE))) };
        Ok(match CopyList::read(&reach.root)? {
            Some(list) => {
                let known = list.into_known(&reach.root, self);
                Disk::with_known(reach, known)
            }
            None => Disk::within(Some(reach)),
        })
    }

    fn compile_with(
        &self,
        source: compile::Source,
        files: &Arc<dyn Files>,
        reading: &ReadOptions,
        factories: &[Arc<dyn Factory>],
    ) -> Result<Compiled, Failure> {
        let format = self.format(&source);
        if reading.nodes.is_some() && format.is_none() {
            let message =
                format!("`--node-definitions` is for Occopus node definitions, but {} is a cluster file", source.path);
            return Err(Failure::usage(message, "omit it, or give an Occopus infrastructure description"));
        }
        let options = compile::Options {
            provider: reading.provider.as_deref().filter(|name| *name != AS_IN_FILE),
            image: reading.image.as_deref(),
            name: reading.name.as_ref(),
            agent: reading.agent,
            profiles: &reading.profiles,
            factories,
            files,
        };
        match format {
            Some(format) => format.compile(source, &options, reading.nodes.as_deref(), &self.paths),
            None => compile::compile_retaining(source, &options, &reading.retained, &reading.kept_defaults)
                .map_err(|rejected| Failure::Rejected { sources: rejected.sources, diagnostics: rejected.diagnostics }),
        }
    }

    /// Adds the kept defaults of the cluster that a file describes, if that exists.
    pub fn with_kept_defaults(&self, source: &compile::Source, reading: &ReadOptions) -> Result<ReadOptions, Failure> {
        let mut reading = reading.clone();
        if let Some(cluster) = reading.name.clone().or_else(|| self.name_in(source)) {
            reading.kept_defaults = kept_defaults::of_cluster(&cluster, self)?;
        }
        Ok(reading)
    }

    fn show_warnings(&self, compiled: &Compiled) {
        self.reporter.diagnostics(&compiled.harmless_warnings(), &compiled.sources);
    }

    /// Reads the file that a cluster was created from again, with the same options and defaults as then.
    pub(crate) fn compile_again(&self, record: &ClusterRecord, file: &Path) -> Result<Compiled, Failure> {
        self.compile_again_with(record, file, Retained::default(), kept_defaults::in_use(&record.name, self)?)
    }

    /// The same with the defaults that the next `up` gives it.
    pub(crate) fn compile_as_next(&self, record: &ClusterRecord, file: &Path) -> Result<Compiled, Failure> {
        self.compile_again_with(record, file, Retained::default(), kept_defaults::of_cluster(&record.name, self)?)
    }

    pub(super) fn compile_again_with(
        &self,
        record: &ClusterRecord,
        file: &Path,
        retained: Retained,
        kept_defaults: KeptDefaults,
    ) -> Result<Compiled, Failure> {
        let Reading { definitions, image, name, profiles, provider: choice, .. } = record.reading.clone();
        let (provider, nodes) = (choice.overriding(&record.provider), definitions.map(PathBuf::from));
        let reading = ReadOptions { provider, nodes, profiles, image, name, retained, kept_defaults, agent: None };
        let mut compiled = self.compile(Some(file), &reading)?;
        compiled.reading.provider = choice;
        compiled.keep_recorded(&record.reading);
        Ok(compiled)
    }

    /// Reads the file of a user once more, with the same options and with these kept defaults.
    pub(crate) fn compile_keeping(&self, compiled: &Compiled, kept: KeptDefaults) -> Result<Compiled, Failure> {
        let Reading { image, name, profiles, provider, .. } = compiled.reading.clone();
        let provider = if let ProviderChoice::Given(name) = provider { Some(name) } else { None };
        let reading = ReadOptions { provider, profiles, image, name, kept_defaults: kept, ..ReadOptions::default() };
        self.compile(Some(Path::new(&compiled.path)), &reading)
    }

    /// Returns the name of the cluster that a file describes. Ignores other mistakes in the file.
    pub fn described(&self, file: Option<&Path>) -> Result<ClusterName, Failure> {
        let source = source(file, self.reach.as_ref())?;
        match self.name_in(&source) {
            Some(name) => Ok(name),
            None => Ok(self.compile(file, &ReadOptions::default())?.spec.name.value.clone()),
        }
    }
}

/// Reads the text of a cluster file; default: `cluster.yaml` in the current folder. `-` is standard input. With `reach`,
/// the file must lie within it.
pub fn source(file: Option<&Path>, reach: Option<&Reach>) -> Result<compile::Source, Failure> {
    let path = match file {
        Some(path) => path,
        None => default_file()?,
    };
    Ok(compile::Source { path: path.display().to_string(), text: read(path, reach)?, folder: folder(path) })
}

/// The one file with a default name in the current folder.
pub fn default_file() -> Result<&'static Path, Failure> {
    match paths::default_files().collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        [] => Err(Failure::usage(
            format!("no file given, and no {} in the current folder", paths::DEFAULT_FILE),
            "give a cluster file, as in `muster up examples/quickstart.yaml`",
        )),
        [first, second, ..] => Err(Failure::usage(
            format!("the current folder has both {} and {}", first.display(), second.display()),
            "name the file that you mean, or rename one of them",
        )),
    }
}

/// The folder that contains a cluster file.
pub fn folder(path: &Path) -> PathBuf {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}

/// A command that has waited for the lock reads its file a second time.
fn standard_input() -> std::io::Result<Option<Vec<u8>>> {
    static TEXT: OnceLock<Option<Vec<u8>>> = OnceLock::new();
    if let Some(text) = TEXT.get() {
        return Ok(text.clone());
    }
    let text = muster_stdx::read_at_most(std::io::stdin(), FILE_BYTES_MAX)?;
    Ok(TEXT.get_or_init(|| text).clone())
}

fn read(path: &Path, reach: Option<&Reach>) -> Result<Vec<u8>, Failure> {
    let text = if path.as_os_str() == "-" {
        standard_input()?
    } else {
        let wrong = |error: std::io::Error| {
            let named = "give a cluster file, such as examples/quickstart.yaml";
            let (hint, status) = match error.kind() {
                std::io::ErrorKind::PermissionDenied => ("`ls -l` shows the permissions", ExitStatus::NO_PERMISSION),
                std::io::ErrorKind::NotFound => (named, ExitStatus::USAGE),
                _ => (named, ExitStatus::BAD_FILE),
            };
            Failure::new(error, hint, status)
        };
        let path = &reach.map_or_else(|| Ok(path.to_owned()), |reach| reach.leads(path)).map_err(wrong)?;
        let file = fs_err::File::open(path).map_err(wrong)?;
        if file.metadata().map_err(wrong)?.is_dir() {
            let hint = format!("give the file in it, such as {}/cluster.yaml", path.display());
            return Err(Failure::new(format!("{} is a folder", path.display()), hint, ExitStatus::BAD_FILE));
        }
        muster_stdx::read_at_most(file, FILE_BYTES_MAX).map_err(wrong)?
    };
    text.ok_or_else(|| {
        let message = format!("{} is larger than {} MiB", path.display(), FILE_BYTES_MAX >> 20);
        Failure::new(message, "cluster files are much smaller; check the path", ExitStatus::BAD_FILE)
    })
}
