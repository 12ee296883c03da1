//! Lists everything below a place. What is excluded or cannot be read is listed as such.

use std::collections::{HashMap, HashSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use crate::location::join;
use crate::place::REQUESTS_AT_ONCE;
use crate::{Entry, ErrorKind, Excludes, Kind, Listing, Result, StoragePath, name};

/// A server that shows a loop of links as folders has no end.
const DEPTH_MAX: usize = 256;

/// What to list.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub excludes: &'a Excludes,
    /// Whether links to files count as these files. Their own system resolves them.
    pub follows_links: bool,
    /// If given, no other folders are entered.
    pub folders: Option<&'a HashSet<String>>,
}

#[derive(Default)]
pub struct Survey {
    pub listing: Listing,
    pub(crate) folders: HashSet<String>,
    /// The modes of the folders in which their owner cannot write.
    pub(crate) read_only: HashMap<String, u32>,
    /// Folders and links that have not been looked at.
    pending: Vec<Entry>,
}

impl Survey {
    fn add(&mut self, place: &StoragePath, scope: Scope<'_>, folder: &str, mut entry: Entry) -> Result<()> {
        let is_plain = !entry.name.contains('/') && !["", ".", ".."].contains(&entry.name.as_str());
        if !is_plain && !place.is_flat() && entry.kind != Kind::Unlisted {
            entry = Entry::unreadable("", "the server lists a name in it that is not valid");
        }
        entry.name = join(folder, &entry.name);
        let is_excluded = |name: &str, is_folder| scope.excludes.matches(&name::decode(name), is_folder);
        for above in name::folders(&entry.name) {
            if self.folders.contains(above) {
                break;
            }
            self.folders.insert(above.to_owned());
            let kind = if is_excluded(above, true) { Kind::Excluded } else { Kind::Folder };
            self.listing.push(Entry { is_implied: true, ..Entry::new(above, kind) })?;
        }
        match entry.kind {
            _ if is_excluded(&entry.name, entry.is_folder()) => entry = Entry::new(entry.name, Kind::Excluded),
            Kind::Link if scope.follows_links => {
                self.pending.push(entry);
                return Ok(());
            }
            Kind::Folder => {
                let is_wanted = !place.is_flat() && scope.folders.is_none_or(|only| only.contains(&entry.name));
                if self.folders.insert(entry.name.clone()) && is_wanted {
                    self.pending.push(Entry::folder(&entry.name));
                }
            }
            _ => {}
        }
        self.push(entry)
    }

    fn push(&mut self, entry: Entry) -> Result<()> {
        let mode = entry.mode.filter(|mode| entry.is_folder() && mode & 0o200 == 0);
        self.read_only.extend(mode.map(|mode| (entry.name.clone(), mode)));
        Ok(self.listing.push(entry)?)
    }
}

impl StoragePath {
    /// `top` describes this place, and gets the empty name. It is an error if that folder itself cannot be listed.
    pub async fn survey(&self, top: Option<&Entry>, scope: Scope<'_>) -> Result<Survey> {
        let mut survey = Survey { listing: Listing::new(self.connector.folder.clone()), ..Survey::default() };
        let Some(top) = top else { return Ok(survey) };
        survey.push(Entry { name: String::new(), ..top.clone() })?;
        survey.pending.extend(top.is_folder().then(|| Entry::folder("")));
        let survey = Mutex::new(survey);
        for _ in 0..DEPTH_MAX {
            let pending = std::mem::take(&mut survey.lock().pending);
            if pending.is_empty() {
                return Ok(survey.into_inner());
            }
            let visits = stream::iter(pending).map(|entry| self.visit(entry, scope, &survey));
            visits.buffer_unordered(REQUESTS_AT_ONCE).boxed().try_collect::<()>().await?;
        }
        Err(self.error(ErrorKind::Failed, &format!("it has more than {DEPTH_MAX} levels of folders")))
    }

    async fn visit(&self, entry: Entry, scope: Scope<'_>, survey: &Mutex<Survey>) -> Result<()> {
        let place = self.join(&entry.name);
        let found = if entry.is_folder() {
            let sink = |child| survey.lock().add(self, scope, &entry.name, child);
            match place.retry(|| place.system.list(place.path(), self.is_flat(), &sink)).await {
                Err(error) if !error.ends_copy() && !entry.name.is_empty() => {
                    Entry::unreadable(&entry.name, error.reason())
                }
                result => return result,
            }
        } else {
            match place.stat_file().await {
                Ok(file) if file.kind == Kind::File => {
                    Entry { name: entry.name, link: entry.link, inode: None, ..file }
                }
                Err(error) if error.ends_copy() => return Err(error),
                Err(error) if error.kind == ErrorKind::Denied => {
                    let reason = error.reason();
                    let problem = format!("what this link leads to cannot be read: {reason}");
                    Entry { link: entry.link.or(Some(String::new())), ..Entry::unreadable(entry.name, problem) }
                }
                _ => entry,
            }
        };
        Ok(survey.lock().listing.push(found)?)
    }

    /// Everything below this folder, which must be readable. Folders precede their content.
    pub async fn walk(&self) -> Result<Vec<Entry>> {
        let scope = Scope { excludes: &Excludes::default(), follows_links: true, folders: None };
        let (survey, mut all) = (self.survey(Some(&Entry::folder("")), scope).await?, Vec::new());
        for entry in survey.listing.entries() {
            let mut entry = entry?;
            // A link can be listed and removed without what it leads to.
            if entry.kind == Kind::Unreadable && entry.link.is_some() {
                (entry.kind, entry.problem) = (Kind::Link, None);
            }
            if let Some(problem) = &entry.problem {
                return Err(self.join(&entry.name).error(ErrorKind::Failed, problem));
            }
            if !entry.name.is_empty() && !entry.is_implied && entry.kind != Kind::Unlisted {
                all.push(entry);
            }
        }
        self.complete(all).await
    }

    /// Removes a folder with its content, or a link without what it leads to.
    pub async fn remove_tree(&self) -> Result<()> {
        if !self.is_flat() && self.stat_link().await?.kind == Kind::Link {
            return self.remove(Kind::Link).await;
        }
        self.remove_below(self.walk().await?.into_iter().rev().map(Ok)).await?;
        self.remove(Kind::Folder).await
    }
}
