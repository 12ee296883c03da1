//! Collects a cluster file with everything that was read for it, so that any machine can compile it again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_app::error::Failure;
use muster_app::paths::plain;
use muster_engine::compile::files::{ContentSource, Root, Scan};
use muster_engine::compile::{Compiled, KeptDefaults, Retained};
use muster_files::Reach;
use muster_store::{ProviderChoice, Reading};
use muster_types::ClusterName;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::context::Context;
use crate::store::controller_dir::ControllerDir;
use crate::versions::copy_list::CopyList;
use crate::versions::listing::Listing;

/// Name of a cluster file that came from standard input.
const UNNAMED: &str = "standard-input.yaml";
/// Stands for the name of the cluster file in comparisons, to which that name does not matter.
pub(crate) const MAIN: &str = "(cluster file)";
/// The options are compared like a file of this name.
const OPTIONS: &str = "(options)";

/// Paths are those on the author's machine without the first `/`, so that references between the files still work.
/// It has the sources of secrets, but not their values.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    pub(crate) main: String,
    pub(crate) files: BTreeMap<String, Content>,
    /// The trees and large files. Their content is in the cluster's `ContentStore`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) copies: BTreeMap<String, Scan>,
    /// The options of the command. The hosts of nodes always come from the cluster's record.
    pub(crate) reading: Reading,
    /// Only a rollback has any.
    #[serde(flatten)]
    pub(crate) retained: Retained,
    /// `None` if they were not recorded. They are no part of the digest, since no author can change them.
    pub(crate) kept_defaults: Option<KeptDefaults>,
    /// See `Compiled::has_private_files`. It is no part of the digest either.
    #[serde(default)]
    pub(crate) has_private_files: bool,
}

/// The bytes of a file; base64 in JSON.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Content(pub(crate) Vec<u8>);

/// The contents of a bundle, by names that are the same in every checkout.
pub(crate) type NamedFiles = BTreeMap<String, Vec<u8>>;

impl Bundle {
    /// Takes the files of a user as they were compiled, whatever is on the disk now.
    pub(crate) fn collect(compiled: &Compiled, context: &Context) -> Result<Self, Failure> {
        let controller = ControllerDir::of(&context.paths);
        let place = |path: &Path| {
            let path = std::path::absolute(path)?;
            let original = controller.sent(&path).map_or(path, |sent| sent.path);
            Ok::<_, io::Error>(below(&original).display().to_string())
        };

        let mut files = BTreeMap::new();
        for (file, content) in linked_files(compiled, &compiled.files).iter().chain(&compiled.files) {
            files.insert(place(file)?, Content(content.clone()));
        }
        for (file, hosts) in &compiled.host_lists {
            files.insert(place(file)?, Content(hosts.clone().into()));
        }
        let mut copies = BTreeMap::new();
        for (path, scan) in linked_files(compiled, &compiled.copies).iter().chain(&compiled.copies) {
            // Objections never refuse a stored version.
            copies.insert(place(path)?, Scan { oddities: BTreeMap::new(), ..scan.clone() });
        }
        let main = place(Path::new(if compiled.path == "-" { UNNAMED } else { &compiled.path }))?;
        let (_, text) = compiled.sources.iter().next().unwrap_or_default();
        files.insert(main.clone(), Content(text.into()));

        let mut reading = compiled.reading.clone().with_hosts_of(&Reading::default());
        if let Some(definitions) = &mut reading.definitions {
            *definitions = std::path::absolute(&*definitions)?.display().to_string();
        }
        let kept_defaults = Some(compiled.kept_defaults.clone());
        let has_private_files = compiled.has_private_files;
        Ok(Self { main, files, copies, reading, retained: Retained::default(), kept_defaults, has_private_files })
    }

    /// `source` has the manifests of its trees.
    pub(crate) fn listing(&self, source: &dyn ContentSource) -> io::Result<Listing> {
        let mut listing = Listing::of(self.named_files());
        for (path, scan) in &self.copies {
            listing.add(&self.name_of(path), scan.root, source)?;
        }
        Ok(listing)
    }

    pub(crate) fn digest(&self, source: &dyn ContentSource) -> io::Result<String> {
        Ok(self.listing(source)?.digest())
    }

    /// Identifies what `unpack` writes.
    pub(crate) fn unpacked_as(&self) -> String {
        let mut listing = Listing::of(self.named_files());
        listing.contents.extend(self.copies.iter().map(|(path, scan)| (format!("\0{path}"), scan.root.content)));
        format!("{} {}", listing.digest(), self.main)
    }

    pub(crate) fn roots(&self) -> BTreeSet<Root> {
        self.copies.values().map(|scan| scan.root).collect()
    }

    fn name_of(&self, path: &str) -> String {
        let folder = Path::new(&self.main).parent().unwrap_or(Path::new(""));
        if path == self.main { MAIN.to_owned() } else { relative(Path::new(path), folder) }
    }

    fn named_files(&self) -> NamedFiles {
        let mut named: NamedFiles =
            self.files.iter().map(|(path, content)| (self.name_of(path), content.0.clone())).collect();

        let Reading { profiles, image, provider, .. } = &self.reading;
        let mut options: Vec<String> = profiles.iter().map(|profile| format!("--profile {profile}\n")).collect();
        options.extend(image.iter().map(|image| format!("--image {image}\n")));
        if let ProviderChoice::Given(provider) = provider {
            options.push(format!("--provider {provider}\n"));
        }
        for (address, port) in &self.retained.ports {
            options.push(format!(
                "port of {address}: {}\n",
                port.map_or("the default".to_owned(), |port| port.to_string())
            ));
        }
        for (group, range) in &self.retained.counts {
            options.push(format!("count of {group}: {}..{}\n", range.start(), range.end()));
        }
        if !options.is_empty() {
            named.insert(OPTIONS.to_owned(), options.concat().into());
        }
        named
    }

    /// Without its copies.
    pub(crate) fn bytes(&self) -> usize {
        self.files.values().map(|content| content.0.len()).sum()
    }

    /// Writes the files below a folder, since the compiler reads from the disk. Its copies stay in the state of `cluster`.
    pub(crate) fn unpack(&self, root: &Path, cluster: Option<&ClusterName>) -> Result<(), Failure> {
        for (path, content) in &self.files {
            let path = root.join(below(Path::new(path)));
            muster_stdx::create_private_dir(path.parent().unwrap_or(root))?;
            muster_stdx::write_atomic(&path, &content.0, 0o600)?;
        }
        if self.copies.is_empty() {
            return Ok(());
        }
        CopyList { scans: self.copies.clone(), cluster: cluster.cloned(), needed: None }.write(root)
    }

    /// The cluster file that `unpack` has written, and what it may refer to.
    pub(crate) fn main_file(&self, root: &Path) -> Result<(PathBuf, Reach), Failure> {
        let root = fs_err::canonicalize(root)?;
        let file = root.join(below(Path::new(&self.main)));
        // The `up` that saved the files was allowed to refer to them.
        Ok((file, Reach { root, mounts: true }))
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}

/// Normalises a path to a relative one: `/a/../b/c` becomes `b/c`.
pub(crate) fn below(path: &Path) -> PathBuf {
    plain(path).components().filter(|part| matches!(part, Component::Normal(_))).collect()
}

fn relative(path: &Path, folder: &Path) -> String {
    let common = path.iter().zip(folder).take_while(|(one, other)| one == other).count();
    let rest: PathBuf = path.iter().skip(common).collect();
    format!("{}{}", "../".repeat(folder.iter().count() - common), rest.display())
}

/// The paths in an included file start at its real folder. A bundle has no symbolic links, so it needs those files
/// beside the link too.
fn linked_files<T: Clone>(compiled: &Compiled, files: &BTreeMap<PathBuf, T>) -> BTreeMap<PathBuf, T> {
    let includes = compiled.folders_of_includes();
    let mut links = BTreeSet::new();
    for file in compiled.files.keys().filter(|_| !includes.is_empty()) {
        let (Ok(mut named), Ok(mut real)) = (std::path::absolute(file), fs_err::canonicalize(file)) else { continue };
        if named.pop() && real.pop() && plain(&named) != real && includes.contains(real.as_path()) {
            links.insert((named, real));
        }
    }

    let mut linked = BTreeMap::new();
    for (named, real) in links {
        for (file, content) in files {
            linked.extend(file.strip_prefix(&real).ok().map(|rest| (named.join(rest), content.clone())));
        }
    }
    linked
}
