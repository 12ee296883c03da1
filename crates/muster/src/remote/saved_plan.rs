//! Brings the file of `plan -o` from a controller to its client, as the first line of the command's output.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::run::plan_file::{self, PlanFile};
use muster_console::output::Printer;

/// Starts that line, as in a JSON text sequence (RFC 7464). A command that fails prints none.
const RECORD_SEPARATOR: u8 = 0x1e;

/// Runs on the controller.
pub(crate) fn send(plan: &PlanFile, printer: &Printer) -> Result<(), Failure> {
    let mut line = vec![RECORD_SEPARATOR];
    serde_json::to_writer(&mut line, plan).map_err(anyhow::Error::from)?;
    line.push(b'\n');
    printer.raw(&line);
    Ok(())
}

pub(super) struct PlanReceiver<'a> {
    /// Where the plan is to be written. `None` if none is expected, or no longer.
    path: Option<&'a Path>,
    line: Vec<u8>,
}

impl<'a> PlanReceiver<'a> {
    pub(super) fn new(path: Option<&'a Path>) -> Self {
        Self { path, line: Vec::new() }
    }

    /// Takes the next part of the output, and returns what of it is for the user.
    pub(super) fn filter<'p>(&mut self, part: &'p [u8]) -> Result<&'p [u8], Failure> {
        if self.line.is_empty() && part.first().is_some_and(|first| *first != RECORD_SEPARATOR) {
            self.path = None;
        }
        let Some(path) = self.path else { return Ok(part) };

        let end = part.iter().position(|byte| *byte == b'\n');
        self.line.extend(&part[..end.unwrap_or(part.len())]);
        if self.line.len() as u64 > plan_file::BYTES_MAX {
            let hint = "approve it by its hash: `muster up --expect-plan HASH`";
            return Err(Failure::new("the plan is too large to be saved", hint, ExitStatus::FAILED));
        }
        let Some(end) = end else { return Ok(&[]) };

        self.path = None;
        muster_stdx::write_atomic(&std::path::absolute(path)?, &self.line[1..], 0o600)?;
        Ok(&part[end + 1..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_may_be_split_anywhere() {
        let folder = tempfile::tempdir().unwrap();
        let output = b"\x1e{\"a\":1}\nPlan\n\x1e\n";
        for length in 1..=output.len() {
            let path = folder.path().join(length.to_string());
            let mut receiver = PlanReceiver::new(Some(&path));
            let shown: Vec<&[u8]> = output.chunks(length).map(|part| receiver.filter(part).unwrap()).collect();
            assert_eq!(shown.concat(), b"Plan\n\x1e\n");
            assert_eq!(fs_err::read_to_string(path).unwrap(), r#"{"a":1}"#);
        }
    }
}
