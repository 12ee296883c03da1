//! The items of an array: their values and numbers, and how each is filled into its task.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use muster_types::Redacted;
use serde_json::value::RawValue;

use crate::template::{self, Place, TemplateError, fill_word};
use crate::{Items, SpecError, TaskSpec};

impl Items {
    /// The lines that are not empty.
    pub fn of_lines(text: &str) -> Self {
        Self::Values(text.split(['\n', '\r']).filter(|line| !line.trim().is_empty()).map(str::to_owned).collect())
    }

    /// The values of a JSON list. Numbers keep their spelling.
    pub fn of_json(text: &str) -> Result<Self, serde_json::Error> {
        Ok(Self::Values(serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().map(json_text).collect()))
    }

    pub fn count(&self) -> u64 {
        match self {
            Self::Range { first, last, step, .. } if last < first || *step == 0 => 0,
            Self::Range { first, last, step, .. } => (last.abs_diff(*first) / u64::from(*step)).saturating_add(1),
            Self::Values(values) => values.len() as u64,
        }
    }

    /// The value of the item with this index, which is below `count`.
    pub fn value(&self, index: u64) -> Option<String> {
        match self {
            Self::Range { width, .. } => {
                let width = usize::from(*width);
                (index < self.count()).then(|| format!("{:0width$}", self.number(index)))
            }
            Self::Values(values) => usize::try_from(index).ok().and_then(|index| values.get(index)).cloned(),
        }
    }

    /// The number by which people name an item: its value in a range, or its position in a list, starting at 1.
    pub fn number(&self, index: u64) -> i64 {
        let (first, step) = self.numbering();
        first.saturating_add_unsigned(index.saturating_mul(step))
    }

    /// The index of the item with this number.
    pub fn index_of(&self, number: i64) -> Option<u64> {
        let (first, step) = self.numbering();
        let index = number.abs_diff(first).checked_div(step)?;
        (index < self.count() && self.number(index) == number).then_some(index)
    }

    fn numbering(&self) -> (i64, u64) {
        match self {
            Self::Range { first, step, .. } => (*first, u64::from(*step)),
            Self::Values(_) => (1, 1),
        }
    }
}

/// A string is used as it is, and another value as JSON without white space.
pub(crate) fn json_text(value: &RawValue) -> String {
    if let Ok(text) = serde_json::from_str(value.get()) {
        return text;
    }
    let (mut compact, mut is_in_string, mut is_escaped) = (String::new(), false, false);
    for letter in value.get().chars() {
        is_in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        if is_in_string || !letter.is_ascii_whitespace() {
            compact.push(letter);
        }
    }
    compact
}

impl TaskSpec {
    /// Fills an item into the command, the variables, the folder, the inputs and the outputs.
    pub fn fill_in(&mut self, value: &str) -> Result<(), SpecError> {
        self.command = template::fill(&self.command, value)?;
        for variable in self.env.values_mut().filter(|variable| template::has_placeholder(variable.expose())) {
            *variable = Redacted::new(fill_word(variable.expose(), value, Place::Text)?);
        }
        if let Some(directory) = &mut self.directory {
            *directory = fill_word(directory, value, Place::Text)?;
        }
        for file in self.inputs.iter_mut().chain(&mut self.outputs) {
            file.url = fill_word(&file.url, value, Place::Url)?;
            file.path = fill_word(&file.path, value, Place::Text)?;
            file.check()?;
        }
        Ok(())
    }

    /// Checks the placeholders of the command and the files with the first item. What only that item lacks is left to `check_items`.
    pub(crate) fn check_placeholders(&self) -> Result<(), TemplateError> {
        let value = self.items.as_ref().and_then(|items| items.value(0)).unwrap_or_else(|| "0".to_owned());
        let files = self.inputs.iter().chain(&self.outputs).filter(|_| self.items.is_some());
        for word in self.command.iter().chain(files.flat_map(|file| [&file.url, &file.path])) {
            match fill_word(word, &value, Place::Text) {
                Ok(_) | Err(TemplateError::Number { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks that every item can be filled in, and that no two items write one file.
    pub fn check_items(&self) -> Result<(), SpecError> {
        let Some(items) = &self.items else { return Ok(()) };
        // The numbers of a range differ from each other, and need no encoding.
        let count = if matches!(items, Items::Range { .. }) { items.count().min(2) } else { items.count() };
        let pattern = Self {
            command: self.command.clone(),
            env: self.env.clone(),
            directory: self.directory.clone(),
            inputs: self.inputs.clone(),
            outputs: self.outputs.clone(),
            ..Self::default()
        };
        let mut writers = Writers::default();
        for index in 0..count {
            let number = items.number(index);
            let mut run = pattern.clone();
            run.fill_in(&items.value(index).unwrap_or_default())
                .map_err(|reason| SpecError::Item { number, reason: Box::new(reason) })?;
            writers.add_targets(number, &run, self)?;
            if self.works_in_shared_folder() {
                writers.add_paths(number, &run)?;
            }
        }
        writers.check_nesting()
    }
}

/// The numbers of the items that write each file.
#[derive(Default)]
struct Writers {
    /// In storage systems.
    targets: HashMap<PathBuf, i64>,
    /// In the folder that all runs share. An input has its URL.
    paths: HashMap<PathBuf, (i64, Option<String>)>,
}

impl Writers {
    /// A URL that all items share may be a folder, whose files are compared when they are stored.
    fn add_targets(&mut self, second: i64, run: &TaskSpec, written: &TaskSpec) -> Result<(), SpecError> {
        for (file, pattern) in run.outputs.iter().zip(&written.outputs) {
            let is_into = pattern.url.ends_with('/');
            if pattern.is_shared(is_into) {
                continue;
            }
            let name = Path::new(&file.path).file_name().filter(|_| is_into).unwrap_or_default();
            let earlier = self.targets.insert(Path::new(&file.url).join(name), second);
            if let Some(first) = earlier.filter(|first| *first != second) {
                return Err(SpecError::SameTarget { first, second, path: file.path.clone() });
            }
        }
        Ok(())
    }

    /// An output may be a folder, whose files would replace those of an output below it.
    fn check_nesting(&self) -> Result<(), SpecError> {
        let nested = self.targets.iter().filter_map(|(target, inner)| {
            let mut writers_above = target.ancestors().skip(1).filter_map(|folder| self.targets.get(folder));
            Some((*inner, *writers_above.find(|outer| *outer != inner)?))
        });
        nested.min().map_or(Ok(()), |(inner, outer)| Err(SpecError::NestedTarget { inner, outer }))
    }

    fn add_paths(&mut self, second: i64, run: &TaskSpec) -> Result<(), SpecError> {
        let folder = Path::new(run.directory.as_deref().unwrap_or_default());
        let inputs = run.inputs.iter().map(|file| (file, Some(file.url.clone())));
        for (file, url) in inputs.chain(run.outputs.iter().map(|file| (file, None))) {
            let earlier = self.paths.insert(folder.join(&file.path), (second, url.clone()));
            if let Some((first, _)) =
                earlier.filter(|(first, other)| *first != second && (url.is_none() || *other != url))
            {
                return Err(SpecError::SamePath { first, second, path: file.path.clone() });
            }
        }
        Ok(())
    }
}
