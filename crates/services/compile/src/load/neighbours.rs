//! Reads the files and folders that the settings of a group name.

use std::path::PathBuf;

use muster_api::DOCUMENT_BYTES_MAX;
use muster_cloudinit::STEPS_MAX;
use muster_doc::read::Findings;
use muster_doc::template::RENDERED_BYTES_MAX;
use muster_doc::{Diagnostic, SourceMap, Spanned, Tree, codes};
use muster_recipe::{Copying, Neighbours, Role};

use super::{FETCH, Loader, without_files};
use crate::files::{FOLDER_DEPTH_MAX, Files, Unlisted};

/// Links may lead to the same folders again and again, without a loop or a file.
const FOLDERS_MAX: usize = 50_000;

pub(crate) struct BesideFile<'a, 'f> {
    loader: &'a Loader<'f>,
    sources: &'a mut SourceMap,
    /// Of the files that have been read.
    bytes: usize,
}

/// Collects the files below a folder that gets a step for each file. Links are followed.
struct Walk<'a> {
    disk: &'a dyn Files,
    /// As the cluster file names it.
    name: &'a str,
    root: PathBuf,
    files: Vec<String>,
    folders: usize,
    /// The real paths of the folders that are being listed.
    above: Vec<PathBuf>,
}

impl<'a, 'f> BesideFile<'a, 'f> {
    /// Reads the settings of a group with their files. Nothing is left to render of a group whose files are too large.
    pub(crate) fn read_group(
        loader: &'a Loader<'f>,
        sources: &'a mut SourceMap,
        settings: &[Tree],
        out: &mut Findings,
    ) -> Vec<Role> {
        let mut beside = Self { loader, sources, bytes: 0 };
        let roles = muster_recipe::read_group(settings, &mut beside, out);
        if beside.is_full() { Vec::new() } else { roles }
    }

    /// Refuses the file with which the limit is passed. The limit lies above that of a node's configuration, since
    /// conditions and later entries may leave files out.
    fn count(&mut self, name: &Spanned<String>, bytes: usize, out: &mut Findings) -> Option<()> {
        self.bytes += bytes;
        if self.is_full() {
            let message = format!(
                "with `{}`, the files of this group have more than {} MiB; the limit for a node is {} MiB",
                name.value,
                RENDERED_BYTES_MAX >> 20,
                DOCUMENT_BYTES_MAX >> 20
            );
            out.push(Diagnostic::error(codes::FILE_TOO_LARGE, message, FETCH).at(name.span, "too large"));
            return None;
        }
        Some(())
    }

    /// The group has then been refused, and no further file is read.
    fn is_full(&self) -> bool {
        self.bytes > RENDERED_BYTES_MAX
    }
}

impl Neighbours for BesideFile<'_, '_> {
    fn template(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Tree> {
        if self.is_full() {
            return None;
        }
        let template = self.loader.template(name, self.sources, &mut out.diagnostics)?;
        self.count(name, template.as_str().map_or(0, str::len), out)?;
        Some(template)
    }

    fn bytes(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Spanned<Vec<u8>>> {
        if self.is_full() {
            return None;
        }
        let value = self.loader.bytes(name, &mut out.diagnostics)?;
        self.count(name, value.len(), out)?;
        Some(Spanned { value, span: name.span })
    }

    fn copying(&mut self, name: &Spanned<String>, follows_links: Option<bool>, out: &mut Findings) -> Copying {
        if self.is_full() { Copying::Refused } else { self.loader.copying(name, follows_links, &mut out.diagnostics) }
    }

    fn below(&mut self, folder: &Spanned<String>, out: &mut Findings) -> Option<Vec<String>> {
        let root = self.loader.folders.of(folder.span).join(&folder.value);
        let disk = self.loader.folders.files();
        let names = disk.list(&root)?;
        let name = folder.value.trim_end_matches('/');
        let mut walk = Walk { disk, name, root, files: Vec::new(), folders: 0, above: Vec::new() };
        if let Err(refusal) = walk.add_folder("", names) {
            out.push(refusal.at(folder.span, "this folder"));
            return Some(Vec::new());
        }

        if walk.files.is_empty() {
            out.push(without_files(folder));
        }
        walk.files.sort();
        Some(walk.files)
    }
}

impl Walk<'_> {
    /// `prefix` is the folder's path below the root with a slash at its end, or is empty.
    fn add_folder(&mut self, prefix: &str, names: Result<Vec<String>, Unlisted>) -> Result<(), Diagnostic> {
        let shown = format!("{}/{prefix}", self.name);
        let shown = shown.trim_end_matches('/');
        let refuse = |reason: Unlisted| {
            let hint = match reason {
                Unlisted::Name(_) => "rename it, for example with `convmv -f latin1 -t utf8`, or use an archive",
                Unlisted::Io(_) => "check the folder and its permissions",
            };
            Diagnostic::error(codes::FILE_MISSING, format!("`{shown}` cannot be copied: {reason}"), hint)
        };
        let names = names.map_err(refuse)?;

        let real = self.disk.real_path(&self.root.join(prefix));
        let real = real.map_err(|error| refuse(Unlisted::Io(error.kind())))?;
        if self.above.iter().any(|above| above.starts_with(&real)) {
            let message = format!("`{shown}` is a link to a folder that contains it, so the links form a loop");
            return Err(Diagnostic::error(codes::FILE_MISSING, message, "remove the link, or declare it with `link`"));
        }
        self.folders += 1;
        self.require(self.folders, FOLDERS_MAX, "folders")?;
        self.require(self.above.len(), FOLDER_DEPTH_MAX, "levels of folders")?;

        self.above.push(real);
        for name in names.iter().filter(|name| *name != ".git") {
            let path = format!("{prefix}{name}");
            match self.disk.list(&self.root.join(&path)) {
                Some(names) => self.add_folder(&format!("{path}/"), names)?,
                None => self.files.push(path),
            }
            self.require(self.files.len(), STEPS_MAX, "files")?;
        }
        self.above.pop();
        Ok(())
    }

    fn require(&self, count: usize, limit: usize, what: &str) -> Result<(), Diagnostic> {
        if count > limit {
            let message = format!("`{}` has more than {limit} {what}", self.name);
            return Err(Diagnostic::error(codes::FILE_TOO_LARGE, message, FETCH));
        }
        Ok(())
    }
}
