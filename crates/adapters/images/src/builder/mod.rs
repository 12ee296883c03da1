//! Builds images on this machine: decides what to build, one build at a time per image, and publishes it.

mod disks;
mod downloads;
mod spawn;

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{
    BuildProgress, BuiltImage, ImageBuilder, ImageContent, ImageContext, ImageId, ImageRequest, ProviderError,
};
use muster_stdx::{Backoff, FileLock, LockMode};
use muster_sys::user;
use muster_types::Timestamp;
use tokio::sync::Semaphore;

use self::downloads::Downloads;
use crate::apt::Apt;
use crate::error::ImageBuildError;
use crate::job::{Job, JobKind, WorkerLine};
use crate::store::lock::try_lock;
use crate::store::removal;
use crate::store::{LayerRecord, NewLayer, Store, StoreError, base_key, imported_key, layer_key, packages_key};
use crate::worker::disk;
use crate::worker::setup;
use crate::{HOST, IMAGES, QEMU_IMG, Release};

/// Concurrent builds: installing packages keeps a processor busy.
const BUILDS_MAX: usize = 2;
/// Memory that a build leaves free for others, and the minimum that it must be able to use.
const MEMORY_KEPT_BYTES: u64 = 1 << 30;
const MEMORY_NEEDED_BYTES: u64 = 1 << 30;
/// How often a command that waits for another's build checks on it.
const WAIT_BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// Environment variables that configure proxies for apt.
const PROXIES: [&str; 8] =
    ["http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "all_proxy"];

type Progress<'a> = &'a (dyn Fn(BuildProgress) + Send + Sync);

pub struct LocalImageBuilder {
    /// The program that has the hidden command `image-worker`.
    program: PathBuf,
    pub store: Store,
    /// If this builds images for machines with a kernel of their own: the builder of the layers that they are made of.
    layers: Option<Box<LocalImageBuilder>>,
    /// These images are boot files, not disks.
    boots_from_network: bool,
    /// Used unless a request names another.
    mirror: Option<String>,
    slots: Semaphore,
    /// A refresh requires images that are at least this new, so that one command builds a base only once.
    opened_at: Timestamp,
}

impl LocalImageBuilder {
    pub fn new(program: &Path, context: &ImageContext, mirror: Option<String>) -> Self {
        Self {
            program: program.to_owned(),
            store: Store::new(context),
            layers: None,
            boots_from_network: false,
            mirror,
            slots: Semaphore::new(BUILDS_MAX),
            opened_at: Timestamp::now(),
        }
    }

    async fn provide(
        &self,
        request: &ImageRequest,
        progress: Progress<'_>,
    ) -> Result<Option<BuiltImage>, ImageBuildError> {
        if let Some(layers) = &self.layers {
            if self.boots_from_network {
                return Box::pin(self.make_network_image(layers, request, progress)).await.map(Some);
            }
            return Box::pin(self.make_disk(layers, request, progress)).await.map(Some);
        }
        let Some(image) = named(request) else { return Ok(None) };
        if !user::can_map_accounts() {
            return Err(ImageBuildError::OneAccount);
        }
        check_names(&request.content)?;
        self.store.prepare()?;
        removal::sweep_if_idle(&self.store).await?;
        let _held = self.store.hold().await?;
        let requested = self.requested(image, request);
        if self.store.release(image).is_none() {
            // An imported image cannot be rebuilt here; its nodes install their packages themselves.
            let found = self.store.current(&imported_key(image))?;
            let found = found.ok_or_else(|| StoreError::Unknown(image.to_owned()))?;
            return Ok(Some(self.store.describe(&found, &[])?));
        }
        let base = self.ensure(&base_key(image), &requested, Product::Base, progress).await?;
        if request.content.is_empty() {
            return Ok(Some(self.store.describe(&base, &[])?));
        }
        let over = LayerOnBase { base: &base.id, content: &request.content };
        let layer = self
            .ensure(&layer_key(&base.id, &request.content), &requested, Product::LayerOnBase(&over), progress)
            .await?;
        Ok(Some(self.store.describe(&layer, &[])?))
    }

    fn requested<'a>(&self, image: &'a str, request: &ImageRequest) -> RequestedImage<'a> {
        let mirror = request.settings.as_ref().and_then(|settings| settings.get("mirror")?.as_str());
        RequestedImage {
            image,
            mirror: mirror.map(str::to_owned).or_else(|| self.mirror.clone()),
            refresh: request.refresh,
        }
    }

    /// Returns the image of this key; builds it if it does not exist.
    async fn ensure(
        &self,
        key: &str,
        requested: &RequestedImage<'_>,
        product: Product<'_>,
        progress: Progress<'_>,
    ) -> Result<LayerRecord, ImageBuildError> {
        let current = |store: &Store| -> Result<Option<LayerRecord>, ImageBuildError> {
            let record = store.current(key)?;
            Ok(record.filter(|record| !requested.refresh || record.built_at >= self.opened_at))
        };
        if let Some(record) = current(&self.store)? {
            return Ok(record);
        }
        let _one = self.lock_key(key, progress).await?;
        if let Some(record) = current(&self.store)? {
            return Ok(record);
        }
        // Taken after the image's lock, so that waiting for that lock does not use up a slot.
        let _slot = self.slots.acquire().await.map_err(|_| ImageBuildError::Ended)?;
        let making = self.store.making(key);
        let made = self.build_image(key, requested, product, progress, &making).await;
        if made.is_err() {
            self.store.remove_making(key);
        }
        made
    }

    /// Returns the package files that a machine lacks, according to its dpkg status file.
    async fn fetch(
        &self,
        request: &ImageRequest,
        status: &str,
        progress: Progress<'_>,
    ) -> Result<Vec<PathBuf>, ImageBuildError> {
        let image = if self.layers.is_some() { Some(disks::named(request)) } else { named(request) };
        let Some(image) = image.filter(|image| self.store.release(image).is_some()) else { return Ok(Vec::new()) };
        check_names(&request.content)?;
        self.store.prepare()?;
        let _held = self.store.hold().await?;
        let requested = self.requested(image, request);
        let key = packages_key(status, &request.content);
        let _one = self.lock_key(&key, progress).await?;
        let _slot = self.slots.acquire().await.map_err(|_| ImageBuildError::Ended)?;
        let fetched = self.fetch_locked(&key, &requested, status, &request.content, progress).await;
        self.store.remove_making(&key);
        fetched
    }

    async fn fetch_locked(
        &self,
        key: &str,
        requested: &RequestedImage<'_>,
        status: &str,
        content: &ImageContent,
        progress: Progress<'_>,
    ) -> Result<Vec<PathBuf>, ImageBuildError> {
        let downloads = Downloads::new(&self.store.cache, &self.store.download_name(key));
        downloads.prepare().map_err(ImageBuildError::Cache)?;
        self.store.remake_making(key)?;
        let file = self.store.making(key).join("status");
        fs_err::write(&file, status).map_err(ImageBuildError::Cache)?;
        let job = Job { memory: None, ..self.job(key, requested, Product::Packages(&file, content), &downloads)? };
        let on_line = |output| {
            if let WorkerLine::Progress { step, detail } = output {
                self.report_progress(key, progress, BuildProgress { step, detail });
            }
        };
        let output = spawn::run(&self.program, &job, on_line).await.map_err(ImageBuildError::Process)?;
        downloads.finish().map_err(ImageBuildError::Cache)?;
        match output {
            WorkerLine::Done { content, .. } => Ok(content.lines().map(|name| downloads.kept(name)).collect()),
            WorkerLine::Failed(failure) => Err(ImageBuildError::Worker(failure)),
            WorkerLine::Progress { .. } => Err(ImageBuildError::Ended),
        }
    }

    /// Waits until no other process builds this image; meanwhile reports the other one's progress.
    async fn lock_key(&self, key: &str, progress: Progress<'_>) -> Result<FileLock, ImageBuildError> {
        let (lock, at) = (self.store.lock_of(key), self.store.progress_of(key));
        let mut backoff = Backoff::new(WAIT_BACKOFF.0, WAIT_BACKOFF.1);
        loop {
            if let Some(held) = try_lock(&lock, LockMode::Exclusive).map_err(ImageBuildError::Lock)? {
                return Ok(held);
            }
            let step = fs_err::read_to_string(&at).unwrap_or_default();
            progress(BuildProgress { step: format!("another process is building it: {step}"), detail: String::new() });
            backoff.wait().await;
        }
    }

    async fn build_image(
        &self,
        key: &str,
        requested: &RequestedImage<'_>,
        product: Product<'_>,
        progress: Progress<'_>,
        making: &Path,
    ) -> Result<LayerRecord, ImageBuildError> {
        let downloads = Downloads::new(&self.store.cache, &self.store.download_name(key));
        downloads.prepare().map_err(ImageBuildError::Cache)?;
        let mut job = self.job(key, requested, product, &downloads)?;
        let output = loop {
            self.store.remake_making(key)?;
            let step = if job.memory.is_some() { "starting" } else { "starting, on disk: low memory" };
            self.report_progress(key, progress, BuildProgress { step: step.to_owned(), detail: String::new() });
            let on_line = |output| {
                if let WorkerLine::Progress { step, detail } = output {
                    self.report_progress(key, progress, BuildProgress { step, detail });
                }
            };
            match spawn::run(&self.program, &job, on_line).await.map_err(ImageBuildError::Process)? {
                WorkerLine::Failed(failure) if failure.memory_full => job.memory = None,
                output => break output,
            }
        };
        let (bytes, content) = match output {
            WorkerLine::Done { bytes, content } => (bytes, content),
            WorkerLine::Failed(failure) => {
                downloads.return_to_cache().map_err(ImageBuildError::Cache)?;
                return Err(ImageBuildError::Worker(failure));
            }
            WorkerLine::Progress { .. } => return Err(ImageBuildError::Ended),
        };
        self.report_progress(
            key,
            progress,
            BuildProgress { step: "flushing to disk".to_owned(), detail: String::new() },
        );
        let new = NewLayer { key: key.to_owned(), record: product.record(requested.image, bytes), content };
        let store = self.store.clone();
        let making = making.to_owned();
        // Flushing to disk would block the other tasks of this thread.
        let placed = tokio::task::spawn_blocking(move || store.publish(new, &making));
        let record = placed.await.map_err(|_| ImageBuildError::Ended)??;
        downloads.finish().map_err(ImageBuildError::Cache)?;
        Ok(record)
    }

    fn job(
        &self,
        key: &str,
        requested: &RequestedImage<'_>,
        product: Product<'_>,
        downloads: &Downloads,
    ) -> Result<Job, ImageBuildError> {
        let cache = &self.store.cache;
        let apt = match product {
            Product::Import(_) => Apt::default(),
            _ => Apt::of_machine(
                Release::of_image(requested.image).unwrap_or_default(),
                requested.mirror.as_deref(),
                &cache.join("keys"),
                matches!(product, Product::NetworkLayer(..)),
            )?,
        };
        let (lists, logs) = (cache.join("lists"), cache.join("logs"));
        for folder in [&lists, &logs] {
            fs_err::create_dir_all(folder).map_err(ImageBuildError::Cache)?;
        }
        let log = logs.join(format!("{key}.log"));
        // The log covers only this build.
        fs_err::write(&log, "").map_err(ImageBuildError::Cache)?;
        let making = self.store.making(key);
        let qemu_img = || muster_sys::find_program(QEMU_IMG).ok_or(ImageBuildError::NoQemuImg);
        let what = match product {
            Product::Base if !is_system_program("mmdebstrap") => return Err(ImageBuildError::NoMmdebstrap),
            Product::Base => JobKind::Base,
            Product::LayerOnBase(over) => {
                JobKind::Layer { base: self.store.root(over.base), packages: over.content.clone() }
            }
            Product::BootLayer(base) => JobKind::BootLayer { base: self.store.root(base) },
            Product::Disk(lower, packages) => {
                JobKind::Disk { lower: lower.to_vec(), packages: packages.clone(), qemu_img: qemu_img()? }
            }
            Product::NetworkLayer(base, packages) => {
                JobKind::NetworkLayer { base: self.store.root(base), packages: packages.clone() }
            }
            Product::NetworkImage(lower, packages) => {
                JobKind::NetworkImage { lower: lower.to_vec(), packages: packages.clone() }
            }
            Product::Import(file) if self.layers.is_some() => {
                JobKind::ImportDisk { name: requested.image.to_owned(), file: file.to_owned(), qemu_img: qemu_img()? }
            }
            Product::Import(file) => JobKind::Import { file: file.to_owned() },
            Product::Packages(status, packages) => {
                JobKind::Packages { status: status.to_owned(), packages: packages.clone() }
            }
        };
        let environment = PROXIES
            .iter()
            .chain(&setup::PIP_SETTINGS)
            .filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)));
        Ok(Job {
            what,
            work: making.join("work"),
            memory: memory_to_use(&fs_err::read_to_string("/proc/meminfo").unwrap_or_default()),
            target: making.join("layer/root"),
            archives: downloads.own.clone(),
            lists: lists.join(&apt.key),
            refresh: requested.refresh,
            apt,
            log,
            environment: environment.collect(),
        })
    }

    /// Reports progress to the caller, and to processes that wait for the same image.
    fn report_progress(&self, key: &str, progress: Progress<'_>, now: BuildProgress) {
        // For display only: if this fails, waiting processes show the older state.
        fs_err::write(self.store.progress_of(key), &now.step).ok();
        progress(now);
    }
}

/// The requested image.
struct RequestedImage<'a> {
    image: &'a str,
    mirror: Option<String>,
    refresh: bool,
}

/// What a build produces.
#[derive(Clone, Copy)]
enum Product<'a> {
    Base,
    LayerOnBase(&'a LayerOnBase<'a>),
    Import(&'a Path),
    /// The kernel of virtual machines, on this base.
    BootLayer(&'a ImageId),
    /// A bootable disk of these layers and packages.
    Disk(&'a [PathBuf], &'a ImageContent),
    /// The kernel and the loaders of physical machines, on this base.
    NetworkLayer(&'a ImageId, &'a ImageContent),
    /// Boot files of these layers and packages.
    NetworkImage(&'a [PathBuf], &'a ImageContent),
    /// No image, only the packages that a machine with this dpkg status file lacks.
    Packages(&'a Path, &'a ImageContent),
}

impl Product<'_> {
    fn record(self, image: &str, bytes: u64) -> LayerRecord {
        match self {
            Self::Base | Self::Packages(..) => LayerRecord::new(image, None, None, bytes),
            Self::LayerOnBase(over) => LayerRecord::new(image, Some(over.base), Some(over.content), bytes),
            Self::BootLayer(base) => LayerRecord::new(image, Some(base), Some(&disk::boot_packages()), bytes),
            Self::NetworkLayer(base, packages) => LayerRecord::new(image, Some(base), Some(packages), bytes),
            Self::Disk(_, packages) | Self::NetworkImage(_, packages) => {
                LayerRecord::new(image, None, Some(packages), bytes)
            }
            Self::Import(_) => LayerRecord { imported: true, ..LayerRecord::new(image, None, None, bytes) },
        }
    }
}

/// What a layer of software lies on and contains.
struct LayerOnBase<'a> {
    base: &'a ImageId,
    content: &'a ImageContent,
}

/// The requested image; `None` for the one that needs no build.
fn named(request: &ImageRequest) -> Option<&str> {
    let name = request.image.as_deref().unwrap_or(IMAGES[0]);
    Some(name).filter(|name| *name != HOST)
}

/// Rejects names that apt would take for something else: an option, a pattern, or an order to remove. A version may
/// have stars, and a name a release (`nginx/bookworm-backports`) or the mark of a task (`lamp-server^`).
fn check_names(content: &ImageContent) -> Result<(), ImageBuildError> {
    let plain = |text: &str| text.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.:~".contains(letter));
    for package in &content.packages {
        let (name, version) = package.split_once('=').unwrap_or((package, "0"));
        let (name, release) = name.split_once('/').unwrap_or((name, "stable"));
        let name = name.strip_suffix('^').unwrap_or(name);
        let starts = name.starts_with(|first: char| first.is_ascii_lowercase() || first.is_ascii_digit());
        if !starts
            || !plain(name)
            || name.ends_with('-')
            || version.is_empty()
            || !plain(&version.replace(['*', '?'], ""))
            || release.is_empty()
            || !plain(release)
        {
            return Err(ImageBuildError::NoPackageName(package.clone()));
        }
    }
    Ok(())
}

fn is_system_program(program: &str) -> bool {
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"]
        .iter()
        .any(|folder| Path::new(folder).join(program).exists())
}

/// How much memory a build may use; `None` when the machine is low on memory.
fn memory_to_use(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
    let free = (kib << 10).checked_sub(MEMORY_KEPT_BYTES)?;
    (free >= MEMORY_NEEDED_BYTES).then_some(free)
}

#[async_trait]
impl ImageBuilder for LocalImageBuilder {
    fn runs_setup_scripts(&self) -> bool {
        true
    }

    async fn is_built(&self, request: &ImageRequest) -> Result<bool, ProviderError> {
        let look = || -> Result<bool, ImageBuildError> {
            if self.boots_from_network {
                return Ok(!request.refresh && self.store.network_image(request)?.is_some());
            }
            if self.layers.is_some() {
                return Ok(!request.refresh && self.store.disk(disks::named(request), &request.content)?.is_some());
            }
            let Some(image) = named(request) else { return Ok(true) };
            Ok(!request.refresh && self.store.layers(image, &request.content)?.is_some())
        };
        look().map_err(|error| error.into_provider("find the image"))
    }

    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>, ProviderError> {
        self.provide(request, progress).await.map_err(|error| error.into_provider("build the image"))
    }

    async fn packages(
        &self,
        request: &ImageRequest,
        status: &str,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Vec<PathBuf>, ProviderError> {
        let fetched = self.fetch(request, status, progress).await;
        fetched.map_err(|error| error.into_provider("fetch packages"))
    }

    async fn import(
        &self,
        image: &str,
        file: &Path,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<BuiltImage, ProviderError> {
        if self.boots_from_network {
            return Err(ProviderError::permanent(
                "import the image",
                "images of physical machines are built from packages",
            ));
        }
        let importing = async {
            if self.layers.is_none() && !user::can_map_accounts() {
                return Err(ImageBuildError::OneAccount);
            }
            let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
            if image == HOST
                || !image.starts_with(|first: char| first.is_ascii_alphanumeric())
                || !image.chars().all(is_name)
            {
                return Err(ImageBuildError::NoImageName(image.to_owned()));
            }
            let file = fs_err::canonicalize(file).map_err(ImageBuildError::Archive)?;
            // Checked here because errors of the other process, which reads it, would refer to that process.
            fs_err::File::open(&file).map_err(ImageBuildError::Archive)?;
            self.store.prepare()?;
            removal::sweep_if_idle(&self.store).await?;
            let _held = self.store.hold().await?;
            let requested = RequestedImage { image, mirror: None, refresh: true };
            let is_base = self.layers.is_none() && self.store.release(image).is_some();
            let key = if is_base { base_key(image) } else { imported_key(image) };
            let record = self.ensure(&key, &requested, Product::Import(&file), progress).await?;
            Ok(self.store.describe(&record, &[])?)
        };
        importing.await.map_err(|error| error.into_provider("import the image"))
    }

    async fn list(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        let listed = self.store.list().map_err(ImageBuildError::from);
        listed.map_err(|error| error.into_provider("list images"))
    }

    async fn remove(&self, id: &ImageId) -> Result<(), ProviderError> {
        let removed = removal::remove(&self.store, id).await;
        removed.map_err(|error| error.into_provider("remove the image"))
    }

    async fn prune(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        removal::prune(&self.store).await.map_err(|error| error.into_provider("remove images"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_package_names_reach_apt() {
        let check = |name: &str| check_names(&ImageContent::of_packages([name.to_owned()].into()));
        for good in [
            "munge",
            "g++",
            "libc6:amd64",
            "munge=0.5.15-2+b1",
            "munge=0.5.*",
            "0ad",
            "python3.11",
            "a/bookworm-backports",
            "lamp-server^",
        ] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["-o", "--x", "munge-", "mun*", "a b", "", "^", "x=", "./x.deb", "a/", "a/b/c", "a^^", "X"] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_build_leaves_memory_to_others() {
        let meminfo = |gib: u64| format!("MemTotal: 1 kB\nMemAvailable:   {} kB\n", gib << 20);
        assert_eq!(memory_to_use(&meminfo(8)), Some(7 << 30));
        assert_eq!(memory_to_use(&meminfo(1)), None);
        assert_eq!(memory_to_use(""), None);
    }
}
