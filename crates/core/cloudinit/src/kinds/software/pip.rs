//! Declares a virtual environment of Python.

use std::path::Path;
use std::time::Duration;

use crate::Source;
use crate::access::Entry;
use crate::content::FileSum;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::file::FileStep;
use crate::kinds::owner::Owner;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Watcher};
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pip {
    /// Absolute.
    pub folder: String,
    /// In the format of `requirements.txt`.
    pub requirements: String,
    pub timeout: Option<Duration>,
    /// The files in the folder that other steps write or delete. These steps take precedence. A path with a slash at
    /// its end stands for the files of that copied tree.
    pub overridden: Vec<String>,
    /// The hashes of the steps that fill the paths which the requirements name. `None` for the key `pip` of recipes, whose
    /// hash does not cover them.
    pub inputs: Option<Vec<String>>,
    /// The account that runs pip, if that is not root. By default, it is the owner of the checkout or folder above.
    pub owner: Option<Owner>,
}

impl Pip {
    pub fn item(&self) -> Item {
        Item::Software { kind: "pip".to_owned(), folder: self.folder.clone() }
    }

    /// The parts of requirements that may be paths on the node.
    pub fn words(requirements: &str) -> impl Iterator<Item = &str> {
        requirements.split([' ', '\n', '=', '[']).map(|word| word.trim_start_matches("file://"))
    }

    pub fn requirements_file(&self) -> FileStep {
        let content = format!("{}\n", self.requirements.trim_end_matches('\n'));
        FileStep { owner: self.owner.clone(), ..FileStep::plain(format!("{}/requirements.txt", self.folder), content) }
    }
}

impl Declared for Pip {
    fn hash(&self) -> StepHash {
        let print = Fingerprint::new("pip").text("folder", &self.folder).text("requirements", &self.requirements);
        let print = self.owner.iter().fold(print, |print, owner| print.text("owner", &owner.to_string()));
        self.inputs.iter().flatten().fold(print, |print, input| print.text("input", input)).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(self.item(), None), (Item::File(self.requirements_file().path), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Software
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}

impl Listed for Pip {
    const KEYS: &[&str] = &["requirements", "watches", "owner", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let requirements = fields.lines(entry.tree, "requirements");
        let inputs = fields.flag(entry.tree, "watches", false).then(Vec::new);
        Some(Self {
            folder: entry.folder(fields)?,
            requirements,
            timeout: entry.timeout,
            overridden: Vec::new(),
            inputs,
            owner: entry.owner(fields),
        })
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        Some(Output::Software(&self.folder))
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, earlier: &Earlier) {
        self.overridden = earlier.files_in(&self.folder);
        let inherited = self.inputs.as_ref().and_then(|_| earlier.owner_at(&self.folder));
        let is_user = |owner: &Owner| owner.user.as_deref().is_some_and(|user| !matches!(user, "root" | "0"));
        self.owner = self.owner.take().or(inherited).filter(is_user);
        let words: Vec<&str> = Self::words(&self.requirements).collect();
        let input = |step: &Step| {
            if let Some(tree) = step.copy().filter(|copy| copy.is_tree()) {
                // A unit may watch the same folder, and the files of a folder are no inputs.
                let files = words.iter().filter(|word| **word != tree.path);
                let sum: FileSum = files.filter_map(|word| tree.watched.get(*word)).copied().sum();
                return (sum != FileSum::default()).then(|| sum.to_string());
            }
            let path = step.kind.filled_path()?;
            words.iter().any(|word| Path::new(word).starts_with(path)).then(|| step.hash.to_string())
        };
        let found = earlier.steps().iter().filter_map(input);
        if let Some(inputs) = &mut self.inputs {
            *inputs = found.collect();
        }
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
