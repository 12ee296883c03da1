//! Asks for confirmation before a destructive action.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

use muster_api::sentences::Prompt;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;

/// Returns true if the user agrees. Without a terminal, fails with exit code 64.
pub(crate) fn confirm(question: &str) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            format!("cannot ask for confirmation: {question}"),
            "there is no terminal; add `--yes` to confirm in advance",
        )
        .because(ErrorCode::ConfirmationRequired));
    }
    let mut stderr = std::io::stderr().lock();
    write!(stderr, "{question}{}", Prompt::YesOrNo.mark())?;
    stderr.flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Reads a line from the terminal without echo.
pub fn ask_unseen(question: &str, line: &mut String) -> Result<(), Failure> {
    let _no_echo = NoEcho::enter()?;
    let mut stderr = std::io::stderr().lock();
    write!(stderr, "{question}")?;
    stderr.flush()?;
    std::io::stdin().lock().read_line(line)?;
    Ok(writeln!(stderr)?)
}

/// The terminal does not show what is typed until this is dropped.
pub struct NoEcho(Termios);

impl NoEcho {
    pub fn enter() -> std::io::Result<Self> {
        let before = tcgetattr(std::io::stdin())?;
        let mut unseen = before.clone();
        unseen.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(std::io::stdin(), SetArg::TCSANOW, &unseen)?;
        Ok(Self(before))
    }
}

impl Drop for NoEcho {
    fn drop(&mut self) {
        // Nothing can be done if the terminal has gone.
        tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.0).ok();
    }
}
