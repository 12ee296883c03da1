//! Forwards terminal, signals and input to a command that a controller runs.

use std::io::IsTerminal as _;

use muster_api::sentences::Prompt;
use muster_api::{ExecExit, Frame, FrameKind};
use muster_app::error::Failure;
use muster_app::exit::{CODE_BROKEN_PIPE, ExitStatus};
use muster_console::confirm::NoEcho;
use muster_console::output::Format;
use muster_console::output::printer::{Printer, window};
use muster_sys::terminal::RawTerminal;
use muster_transport::{ExecReceiver, ExecSender, ExecStream};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;

use crate::declaration::{Execution, Input};
use crate::remote::saved_plan::PlanReceiver;
use crate::remote::unreachable;

const INPUT_BYTES: usize = 32 << 10;

/// Which of stdin, stdout and stderr are not terminals.
pub(super) fn pipes() -> [bool; 3] {
    [!std::io::stdin().is_terminal(), !std::io::stdout().is_terminal(), !std::io::stderr().is_terminal()]
}

/// Connects the command to the terminal until it ends.
pub(super) async fn follow(
    stream: ExecStream,
    execution: &Execution,
    process: Option<i32>,
) -> Result<ExitStatus, Failure> {
    let (sender, mut receiver) = stream.split();
    let signals = Signals::listen()?;
    // Reads input only when the command asks for it, so that text typed for the next command is not consumed.
    let asked = Notify::new();
    if execution.input != Input::Answers {
        asked.notify_one();
    }
    let raw = if execution.input == Input::Keys && !pipes()[0] { Some(RawTerminal::enter()?) } else { None };
    let exit = tokio::select! {
        // Ends when the command ends.
        exit = show(&mut receiver, &asked, process, execution) => exit,
        // Never returns; unsent data is dropped.
        never = pass_on(sender, signals, &asked) => match never {},
    };
    drop(raw);
    let exit = exit?;
    if let Some(error) = &exit.error {
        let status = ExitStatus(u8::try_from(exit.code).unwrap_or(1));
        return Err(Failure::new(error, "", status));
    }
    Ok(ExitStatus(u8::try_from(exit.code).unwrap_or(u8::MAX)))
}

async fn show(
    receiver: &mut ExecReceiver,
    asked: &Notify,
    process: Option<i32>,
    execution: &Execution,
) -> Result<ExecExit, Failure> {
    let printer = Printer::new(Format::Text);
    let mut no_echo = None;
    let mut plan = PlanReceiver::new(execution.saved_plan.as_deref());
    while let Some(frame) = receiver.recv().await.map_err(|error| unreachable(error, process))? {
        drop(no_echo.take());
        let prompt = Prompt::of(&frame);
        if prompt == Some(Prompt::Hidden) {
            no_echo = NoEcho::enter().ok();
        }
        match frame.kind {
            FrameKind::Stdout => printer.raw(plan.filter(&frame.payload)?),
            FrameKind::Stderr => printer.raw_error(&frame.payload),
            FrameKind::Exit => return Ok(serde_json::from_slice(&frame.payload).map_err(anyhow::Error::from)?),
            _ => {}
        }
        if execution.ends_with_reader && !printer.is_read() {
            return Ok(ExecExit { code: CODE_BROKEN_PIPE, error: None, stdin_bytes: None });
        }
        if no_echo.is_some() || prompt == Some(Prompt::YesOrNo) {
            asked.notify_one();
        }
    }
    let hint = "progress is saved: run the command again to continue";
    Err(Failure::new("lost the connection to the controller", hint, ExitStatus::UNREACHABLE))
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
    resized: Signal,
}

impl Signals {
    fn listen() -> Result<Self, Failure> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            resized: signal(SignalKind::window_change())?,
        })
    }
}

async fn pass_on(mut sender: ExecSender, mut signals: Signals, asked: &Notify) -> std::convert::Infallible {
    let mut stdin = tokio::io::stdin();
    let mut buffer = vec![0; INPUT_BYTES];
    let (mut reading, mut closed) = (false, false);
    loop {
        let frame = tokio::select! {
            // If a signal is lost here, an equivalent one was sent.
            _ = signals.interrupt.recv() => Frame::new(FrameKind::Signal, libc_number(SignalKind::interrupt())),
            // As above.
            _ = signals.terminate.recv() => Frame::new(FrameKind::Signal, libc_number(SignalKind::terminate())),
            // Only the newest size matters.
            _ = signals.resized.recv() => {
                let Ok(size) = serde_json::to_vec(&window()) else { continue };
                Frame::new(FrameKind::Resize, size)
            }
            // `reading` stores the notification.
            () = asked.notified(), if !reading => {
                reading = true;
                continue;
            }
            // Cancelling this read loses no data: tokio keeps it for the next one.
            length = stdin.read(&mut buffer), if reading && !closed => match length {
                Ok(length) if length > 0 => Frame::new(FrameKind::Stdin, buffer[..length].to_vec()),
                _ => {
                    closed = true;
                    Frame::new(FrameKind::StdinClosed, "")
                }
            },
        };
        if sender.send(frame).await.is_err() {
            // The receiving half reports the reason.
            std::future::pending::<()>().await;
        }
    }
}

fn libc_number(kind: SignalKind) -> String {
    kind.as_raw_value().to_string()
}
