//! Runs those commands of a list that have not run yet, all in one shell.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::LogStream;
use muster_cloudinit::{Section, StepKind};
use muster_program::Output;
use muster_program::terminate::{self, Background};
use muster_stdx::OnError;

use super::journal::{Started, StepDetails};
use super::limit::{Limit, format_duration};
use super::progress::milliseconds;
use super::shell::{self, Places, SHELL, SessionEvent, ShellEvent, Unit};
use super::steps::StepError;
use crate::apply::step_runner::{Stop, Worker, broken, pending};
use crate::apply::subprocess::{self, StepLog};

/// Time for a shell to end after one of its commands has failed; it may have a trap that cleans up.
const EXIT_WAIT: Duration = Duration::from_secs(10);

/// Exit codes above this one mean that a signal ended the command.
const SIGNALLED: i32 = 128;

/// A unit that is running.
struct Current {
    unit: usize,
    log: StepLog,
    begun: Instant,
    /// How it failed, if later commands run anyway.
    failed: Option<String>,
}

/// How a shell ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shell {
    Ended,
    /// One of its commands timed out, and later commands need a new shell.
    GivenUp,
}

/// The state of one list while its shell runs.
struct Script {
    /// Indices of the document's steps that have to run.
    pending: Vec<usize>,
    units: Vec<Unit>,
    current: Option<Current>,
    /// The last unit has succeeded, and the shell is about to end.
    closing: bool,
    /// Time limit of the current unit.
    limit: Limit,
    /// Background processes that earlier units have started.
    background: Background,
    state: PathBuf,
    new_state: PathBuf,
}

impl Script {
    /// The first step of the current unit.
    fn index(&self) -> usize {
        self.pending[self.current.as_ref().map_or(0, |current| self.units[current.unit].first)]
    }
}

impl Worker {
    pub(super) async fn commands(&mut self, section: Section, range: Range<usize>) -> Result<(), Stop> {
        let due = pending(self, range.clone());
        for index in range.clone().filter(|index| !due.contains(index)) {
            self.report_skipped(index);
        }
        if section == Section::Run && !due.is_empty() {
            self.wait_for_boot().await;
        }
        let is_plain =
            |index: &usize| self.document.steps[*index].class == muster_cloudinit::Class::Once { rerun: false };
        if !self.document.edits_in_place || due.len() == range.len() || !due.iter().any(is_plain) {
            return self.run_commands(section, due, range).await;
        }

        // An edited command runs with all items of its `if` or loop, in the folder and with the variables of its place.
        let items: Vec<&str> = range.clone().map(|index| self.text(index)).collect();
        let units = shell::units(&items, &self.shared.scratch.join("edited.units"))
            .await
            .map_err(|error| self.fail_unstarted(due[0], error))?;
        let starts: Vec<usize> = units.iter().map(|unit| range.start + unit.first).chain([range.end]).collect();
        let edited =
            starts.windows(2).map(|pair| pair[0]..pair[1]).filter(|unit| due.iter().any(|index| unit.contains(index)));
        for adjacent in edited.flatten().collect::<Vec<_>>().chunk_by(|one, next| one + 1 == *next) {
            let first = adjacent[0];
            if let Some(text) = self.replayed_state(range.start..first)? {
                let state = self.shared.scratch.join(format!("{}.state", section.key()));
                shell::write_private(&state, &text).map_err(|error| self.fail_unstarted(first, error))?;
            }
            self.run_commands(section, adjacent.to_vec(), range.start..first + adjacent.len()).await?;
        }
        Ok(())
    }

    /// The state that these commands would leave, from what each has changed when it ran. `None` if none has a record.
    fn replayed_state(&self, commands: Range<usize>) -> Result<Option<String>, Stop> {
        let mut state: Option<String> = None;
        for index in commands.clone() {
            let path = self.state_after(index);
            let Ok(after) = fs_err::read_to_string(&path) else { continue };
            let before = fs_err::read_to_string(path.with_extension("before")).unwrap_or_default();
            let current = state.as_deref().unwrap_or(if index == commands.start { "" } else { &before });
            state = Some(shell::replayed(current, self.text(index), &before, &after).ok_or_else(|| {
let earlier = &self.document.steps[index].id;
self.run.started(commands.end);
self.fail(commands.end, 0, None, format!("its folder or variables come from {earlier}, which has run with other ones (hint: edit that command too, so that it runs again)"))
})?);
        }
        Ok(state)
    }

    /// The copy of the shell's state after this command, which only existing hosts keep.
    fn state_after(&self, index: usize) -> PathBuf {
        self.shared.scratch.join(format!("{}.state", self.document.steps[index].hash))
    }

    async fn run_commands(&mut self, section: Section, mut due: Vec<usize>, range: Range<usize>) -> Result<(), Stop> {
        while let Some(&first) = due.first() {
            self.commands_ran = true;
            let prepared = self.prepare(section, due, first == range.start).await;
            let (mut script, command) = match prepared {
                Ok(prepared) => prepared,
                Err(error) => return Err(self.fail_unstarted(first, error)),
            };
            if self.drive(&mut script, command).await? == Shell::Ended {
                return Ok(());
            }
            due = pending(self, range.clone());
        }
        Ok(())
    }

    fn fail_unstarted(&self, index: usize, error: io::Error) -> Stop {
        self.run.started(index);
        let error = broken(error);
        self.fail(index, 0, error.exit_code(), error.one_line())
    }

    /// Writes the script. A shell that continues after an earlier one gets its folder and variables.
    async fn prepare(&self, section: Section, pending: Vec<usize>, is_first: bool) -> io::Result<(Script, Process)> {
        let folder = &self.shared.scratch;
        let file = |suffix: &str| folder.join(format!("{}.{suffix}", section.key()));
        let (state, new_state, restore) = (file("state"), file("state-new"), file("restore"));
        let items: Vec<&str> = pending.iter().map(|index| self.text(*index)).collect();
        let units = shell::units(&items, &file("units")).await?;
        if is_first {
            remove(&state)?;
        }
        let restored = match fs_err::read(&state) {
            Ok(text) => shell::restore_text(&String::from_utf8_lossy(&text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if let Some(text) = &restored {
            shell::write_private(&restore, text)?;
        }
        let texts: Vec<String> = units.iter().map(|unit| unit.text.clone()).collect();
        // The shell starts its error messages with the name of this file.
        let path = folder.join(section.key());
        let restore = restored.is_some().then_some(restore.as_path());
        let places = Places { start: self.shared.machine.root(), state: &new_state, restore };
        shell::write_private(&path, &shell::script(&texts, places))?;
        let mut command = subprocess::command(Path::new(SHELL), &[]);
        command.arg(section.key()).current_dir(folder);
        shell::login(&mut command, self.shared.machine.node(), folder);
        let limit = self.limit_of(pending.iter().take(1));
        let background = Background::default();
        Ok((Script { pending, units, current: None, closing: false, limit, background, state, new_state }, command))
    }

    /// Commands that run as one unit share the sum of their time limits.
    fn limit_of<'a>(&self, steps: impl Iterator<Item = &'a usize>) -> Limit {
        let timeout = steps.map(|index| self.run.timeout(*index)).fold(Duration::ZERO, Duration::saturating_add);
        Limit::new(timeout, self.run.replaced().clone())
    }

    fn text(&self, index: usize) -> &str {
        match &self.document.steps[index].kind {
            StepKind::Command(command) => &command.text,
            _ => unreachable!("only commands are in a list of commands"),
        }
    }

    async fn drive(&self, script: &mut Script, command: Process) -> Result<Shell, Stop> {
        let mut session = match shell::Session::start(command) {
            Ok(session) => session,
            Err(error) => return Err(self.fail_unstarted(script.pending[0], error)),
        };
        let process = session.process_id();
        loop {
            let event = tokio::select! {
                // The limit comes first, because a command may print without pause. Cancelling `next` loses no event.
                biased;
                reason = script.limit.reached() => return self.give_up(script, session, reason).await,
                event = session.next() => event,
            };
            let message = match event.map_err(|error| self.fail_current(script, &broken(error)))? {
                SessionEvent::Output(stream, length) => {
                    self.output(script, stream, session.bytes(stream, length))?;
                    continue;
                }
                SessionEvent::Message(message) => message,
            };
            match message {
                ShellEvent::Ready => self.begin(script, 0, process)?,
                ShellEvent::Ended { unit, code } if code == 0 || self.keeps_going(script) => {
                    Self::note_failure(script, code);
                    self.continue_after_unit(script, unit, process)?;
                }
                ShellEvent::Ended { code, .. } => return Err(self.stop(script, session, code).await),
                ShellEvent::Exited(code) => {
                    self.exited(script, code)?;
                    if let Some(last) = script.units.last() {
                        self.keep_listening(script.pending[last.first], session.into_output());
                    }
                    return Ok(Shell::Ended);
                }
            }
            session.answer(true).await.map_err(|error| self.fail_current(script, &broken(error)))?;
        }
    }

    /// Stores output. Anything before the first unit is an error message of the shell about the script.
    fn output(&self, script: &mut Script, stream: LogStream, data: &[u8]) -> Result<(), Stop> {
        if script.current.is_none() {
            script.current = Some(self.current(script, 0)?);
        }
        let Some(current) = &mut script.current else { return Ok(()) };
        current.log.output(stream, data).map_err(|error| self.fail_current(script, &StepError::Log(error)))
    }

    fn current(&self, script: &Script, unit: usize) -> Result<Current, Stop> {
        let index = script.pending[script.units[unit].first];
        self.run.started(index);
        let begun = Instant::now();
        match self.shared.logs.writer(self.document.steps[index].id.as_str()) {
            Ok(writer) => {
                Ok(Current { unit, log: StepLog::new(writer, Arc::clone(&self.run), index), begun, failed: None })
            }
            Err(error) => Err(self.fail(index, 0, None, StepError::Log(error).one_line())),
        }
    }

    /// Records that the commands of a unit are about to run, before they are allowed to.
    fn begin(&self, script: &mut Script, unit: usize, process: u32) -> Result<(), Stop> {
        let items = script.units[unit].first..script.units[unit].end;
        script.limit = self.limit_of(script.pending[items].iter());
        if unit > 0 {
            script.background = Background::of(process);
        }
        if script.current.is_none() {
            script.current = Some(self.current(script, unit)?);
        }
        let ticks = muster_sys::process::start_ticks(process).ok();
        for place in script.units[unit].first..script.units[unit].end {
            let step = &self.document.steps[script.pending[place]];
            let started = Started {
                id: step.id.as_str().to_owned(),
                hash: step.hash.as_str().to_owned(),
                boot: self.shared.boot_id.clone(),
                process: ticks.map(|ticks| (process, ticks)),
                memo: StepDetails::default(),
            };
            let written = self.shared.journal(|journal| journal.started(started));
            written.map_err(|error| self.fail_current(script, &StepError::Journal(error)))?;
        }
        Ok(())
    }

    fn keeps_going(&self, script: &Script) -> bool {
        let first = script.pending.first().map(|index| &self.document.steps[*index].kind);
        matches!(first, Some(StepKind::Command(command)) if command.keep_going)
    }

    fn note_failure(script: &mut Script, code: i32) {
        if let Some(current) = script.current.as_mut().filter(|_| code != 0) {
            current.failed = Some(format!("failed with exit code {code}"));
        }
    }

    /// Continues after a unit. The last one is finished only when the shell has ended, because a trap may still print.
    fn continue_after_unit(&self, script: &mut Script, unit: usize, process: u32) -> Result<(), Stop> {
        let before = fs_err::read_to_string(&script.state).unwrap_or_default();
        if let Err(error) = fs_err::rename(&script.new_state, &script.state) {
            // Without this file, a shell that continues after a crash has no variables.
            tracing::debug!(%error, "cannot keep the state of the shell");
            remove(&script.state).ok();
        }
        if self.document.edits_in_place {
            let end = script.units.get(unit + 1).map_or(script.pending.len(), |next| next.first);
            // Without it, an edited command gets the state after the last one.
            let path = self.state_after(script.pending[end - 1]);
            shell::write_private(&path.with_extension("before"), &before)
                .and_then(|()| fs_err::copy(&script.state, path))
                .ok();
        }
        if unit + 1 == script.units.len() {
            script.closing = true;
            return Ok(());
        }
        self.close(script, None)?;
        self.begin(script, unit + 1, process)
    }

    /// Marks the commands of the current unit as done. All output of a unit belongs to its first command.
    fn close(&self, script: &mut Script, detail: Option<&str>) -> Result<(), Stop> {
        let Some(mut current) = script.current.take() else { return Ok(()) };
        let (unit, duration_ms) = (&script.units[current.unit], milliseconds(current.begun.elapsed()));
        let first = script.pending[unit.first];
        if let Err(error) = current.log.flush() {
            return Err(self.fail(first, duration_ms, None, StepError::Log(error).one_line()));
        }
        let failed = current.failed.inspect(|failed| self.warn_failed(first, failed));
        self.done(first, duration_ms, true, failed.or(detail.map(str::to_owned)), StepDetails::default())?;
        for place in unit.first + 1..unit.end {
            let text = format!("run together with {}", self.document.steps[first].id);
            self.run.started(script.pending[place]);
            self.done(script.pending[place], 0, true, Some(text), StepDetails::default())?;
        }
        Ok(())
    }

    /// Warns about a failure that does not stop the configuration, with the last line of output.
    fn warn_failed(&self, index: usize, failed: &str) {
        let id = &self.document.steps[index].id;
        let said = self.shared.logs.tail(id.as_str(), 1).unwrap_or_default().pop();
        self.run.warn(muster_api::sentences::continued_after(id, failed, said));
    }

    /// Handles the end of the shell: at the end of the script, or by `exit`, `set -e` or a signal.
    fn exited(&self, script: &mut Script, code: i32) -> Result<(), Stop> {
        if script.current.is_none() {
            script.current = Some(self.current(script, 0)?);
        }
        let unit = script.current.as_ref().map_or(0, |current| current.unit);
        // A signal does not come from the script: the machine may be shutting down.
        if code != 0 && (code > SIGNALLED || !self.keeps_going(script)) {
            return Err(self.fail_current(script, &StepError::Command { code }));
        }
        Self::note_failure(script, code);
        self.close(script, None)?;
        let rest = script.pending[script.units[unit].end..].to_vec();
        if rest.is_empty() {
            return Ok(());
        }
        let ended = &self.document.steps[script.pending[script.units[unit].first]].id;
        let message = format!("{ended} exited the script, so the {} commands after it did not run", rest.len());
        self.run.warn(message);
        for index in rest {
            self.done(index, 0, false, Some(format!("not run: {ended} exited the script")), StepDetails::default())?;
        }
        Ok(())
    }

    /// Stops the shell after a failed unit, and gives it some time to end.
    async fn stop(&self, script: &mut Script, mut session: shell::Session, code: i32) -> Stop {
        let ending = async {
            session.answer(false).await?;
            listen(script, &mut session).await
        };
        if let Ok(Err(error)) = tokio::time::timeout(EXIT_WAIT, ending).await {
            tracing::debug!(%error, "cannot read the remaining output of a failed shell");
        }
        let index = script.index();
        let stop = self.fail_current(script, &StepError::Command { code });
        self.keep_listening(index, session.into_output());
        stop
    }

    /// Stops the shell and all processes of the current unit, because it timed out or another document is to be applied.
    /// Background processes of earlier units continue.
    async fn give_up(
        &self,
        script: &mut Script,
        mut session: shell::Session,
        reason: StepError,
    ) -> Result<Shell, Stop> {
        let background = std::mem::take(&mut script.background);
        let ending = terminate::end(session.process_id(), &background);
        // Processes may print while they clean up, so keep reading until all have ended.
        tokio::select! {
            () = ending => {}
            () = async {
                if let Err(error) = listen(script, &mut session).await {
                    tracing::debug!(%error, "cannot read the remaining output of a shell");
                }
                std::future::pending::<()>().await;
            } => {}
        }
        let (index, keeps_going) = (script.index(), self.keeps_going(script));
        let ended = match (&reason, &mut script.current) {
            (StepError::TimedOut { timeout }, Some(current)) if keeps_going => {
                current.failed = Some(format!("timed out after {}", format_duration(*timeout)));
                self.close(script, None).map(|()| Shell::GivenUp)
            }
            _ => Err(self.fail_current(script, &reason)),
        };
        self.keep_listening(index, session.into_output());
        ended
    }

    fn fail_current(&self, script: &mut Script, error: &StepError) -> Stop {
        let Some(mut current) = script.current.take() else {
            return self.fail(script.pending[0], 0, None, error.one_line());
        };
        // If the end of the log cannot be written, the step still failed for the same reason.
        current.log.flush().ok();
        let unit = &script.units[current.unit];
        let id = |place: usize| &self.document.steps[script.pending[place]].id;
        let message = if unit.end - unit.first > 1 {
            format!("{} to {} form one shell command: {}", id(unit.first), id(unit.end - 1), error.one_line())
        } else {
            error.one_line()
        };
        self.fail(script.pending[unit.first], milliseconds(current.begun.elapsed()), error.exit_code(), message)
    }

    /// Keeps reading the output of background processes: without a reader, their next write would kill them. The log keeps
    /// the end of this output until the step runs again.
    pub(super) fn keep_listening(&self, index: usize, mut output: Output) {
        if output.is_closed() {
            return;
        }
        let step = self.document.steps[index].id.clone();
        let logs = self.shared.logs.clone();
        self.shared.supervisor.spawn("late output", OnError::Log, async move {
            let mut writer = logs.writer_after(step.as_str());
            while let Some((stream, length)) = output.next().await? {
                let written = writer.as_mut().map(|writer| writer.output(stream, output.bytes(stream, length)));
                if let Ok(Err(error)) = written {
                    tracing::debug!(%error, step = step.as_str(), "late output is still read but no longer stored");
                    writer = Err(error);
                }
            }
            writer?.flush()
        });
    }
}

/// Stores the output of a shell until it has ended.
async fn listen(script: &mut Script, session: &mut shell::Session) -> io::Result<()> {
    loop {
        match session.next().await? {
            SessionEvent::Output(stream, length) => {
                if let Some(current) = &mut script.current {
                    current.log.output(stream, session.bytes(stream, length))?;
                }
            }
            SessionEvent::Message(ShellEvent::Exited(_)) => return Ok(()),
            SessionEvent::Message(_) => {}
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs_err::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
