//! Reads tasks from a file with one JSON document per line. Reads them one by one, because millions of tasks may not fit into memory.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _};
use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_types::text::without_mark;

use super::local_options::{self, WrittenTask};

pub(super) struct TaskFile {
    name: String,
    lines: BufReader<File>,
    /// Number of the line that was read last.
    number: usize,
}

impl TaskFile {
    /// `-` is standard input. Checks every line first, so that a mistake on the last line is reported before any task is
    /// submitted.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let file = if path == Path::new("-") {
            copy(&mut std::io::stdin().lock())?
        } else {
            let mut file = fs_err::File::open(path)?;
            // A pipe can be read only once, so it is copied.
            if file.metadata()?.is_file() { file.into_parts().0 } else { copy(&mut file)? }
        };
        let mut tasks = Self { name: path.display().to_string(), lines: BufReader::new(file), number: 0 };
        while tasks.next_one()?.is_some() {}
        tasks.lines.rewind()?;
        tasks.number = 0;
        Ok(tasks)
    }

    /// `None` at the end.
    pub(super) fn next_one(&mut self) -> Result<Option<WrittenTask>, Failure> {
        let mut line = String::new();
        while line.trim().is_empty() {
            line.clear();
            self.number += 1;
            if self.lines.read_line(&mut line).map_err(|error| self.failed(&error))? == 0 {
                return Ok(None);
            }
        }
        let task =
            local_options::read(without_mark(line.as_bytes())).map_err(|error| self.failed(&format!("{error:#}")))?;
        task.spec.check().and_then(|()| task.spec.check_items()).map_err(|error| self.failed(&error))?;
        Ok(Some(task))
    }

    fn failed(&self, error: &dyn std::fmt::Display) -> Failure {
        let message = format!("{}:{}: {error}", self.name, self.number);
        Failure::new(message, "nothing was submitted", ExitStatus::BAD_FILE)
    }
}

/// Copies the input to an unnamed file, which can be read repeatedly.
fn copy(from: &mut dyn std::io::Read) -> Result<File, Failure> {
    let mut file = tempfile::tempfile()?;
    std::io::copy(from, &mut file)?;
    file.rewind()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_read_in_order_and_a_mistake_is_reported_with_its_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tasks");
        fs_err::write(&path, "{\"command\":[\"a\"]}\n\n{\"command\":[\"b\"]}\n{\"command\":[\"c\"]}").unwrap();
        let mut tasks = TaskFile::open(&path).unwrap();
        let mut next = || tasks.next_one().unwrap().map(|task| task.spec.command.concat()).unwrap_or_default();
        assert_eq!([next(), next(), next(), next()], ["a", "b", "c", ""]);
        fs_err::write(&path, "{\"command\":[\"a\"]}\n\n{}\n").unwrap();
        let Err(failure) = TaskFile::open(&path) else { panic!("it has a mistake") };
        assert!(failure.message().contains("tasks:3: `command` is empty"), "{}", failure.message());
    }
}
