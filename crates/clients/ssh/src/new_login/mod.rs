//! Finds out whether a new log-in works, with one process of `ssh` that uses no open connection and no password.

mod latency;

use std::io::{self, Read as _, Seek as _};
use std::process::Stdio;

use muster_provider::Login;
use tokio::time::timeout;

use crate::connection::{first_answer, login_error};
use crate::root::problem_of_sudo;
use crate::script::as_argument;
use crate::{Client, Problem, Resolved, Session, SshError, Target};

/// Both scripts answer with an exit code, and the messages of `sudo`.
const AS_ACCOUNT: &str = "echo muster:ready 0";
/// An account of another name may be root as well. Without single quotes, the script needs no decoding on the host.
const AS_ROOT: &str = "set -f; PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin; \
    words=$(LC_ALL=C sudo -k -n /bin/sh -c : 2>&1); code=$?; \
    [ $code = 0 ] || case $(id -u) in 0) code=0 ;; esac; echo muster:ready $code $words";

impl Client {
    /// Runs a command over connections of its own, also to the jump hosts.
    pub async fn log_in_anew(&self, target: &Target) -> Result<(), SshError> {
        let resolved = self.resolve(target).await?;
        self.answer_anew(target, &resolved, AS_ACCOUNT).await.map(drop)
    }

    /// The same with root's rights. `resolved` has the settings of the target.
    pub async fn become_root_anew(&self, target: &Target, resolved: &Resolved) -> Result<Login, SshError> {
        let script = if resolved.is_root() { AS_ACCOUNT } else { AS_ROOT };
        let answer = self.answer_anew(target, resolved, script).await?;
        let (code, messages) = answer.trim().split_once(' ').unwrap_or((answer.trim(), ""));
        if code == "0" {
            return Ok(Login::Complete);
        }
        match problem_of_sudo(code.parse().ok(), messages, Problem::SudoPassword) {
            (Problem::SudoPassword, _) => Ok(Login::SudoWantsPassword),
            (problem, detail) => Ok(Login::WithoutRoot(SshError::new(target, problem, detail).to_string())),
        }
    }

    async fn answer_anew(&self, target: &Target, resolved: &Resolved, script: &str) -> Result<String, SshError> {
        // The client has the sockets of its connections.
        let own_client = resolved.jump.as_ref().map(|_| Self::new(self.settings().clone())).transpose();
        let own_client = own_client.map_err(|error| SshError::new(target, Problem::Settings, error.to_string()))?;
        let jump = match &own_client {
            Some(client) => client.connect_last_jump(target, resolved, Vec::new()).await?,
            None => None,
        };
        let answer = Box::pin(self.run_ssh(target, jump.as_ref(), script)).await;
        answer.inspect_err(|error| self.note_refusal(target, error))
    }

    /// Returns with the answer, without waiting for the end of the connection.
    async fn run_ssh(&self, target: &Target, jump: Option<&Session>, script: &str) -> Result<String, SshError> {
        let failed = |error: io::Error| SshError::new(target, Problem::NoProgram, error.to_string());
        let mut command = self.settings().command();
        command.args(["-o", "ControlPath=none", "-o", "ClearAllForwardings=yes"]);
        self.add_route(&mut command, target, jump);
        command.arg(&target.host).arg(format!("exec {}", as_argument(script)));

        let mut messages = tempfile::tempfile().map_err(failed)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(messages.try_clone().map_err(failed)?);
        let mut child = command.spawn().map_err(failed)?;
        let process = child.id();
        let limit = self.settings().login_timeout;
        let answer = tokio::select! {
            answer = timeout(limit, first_answer(&mut child)) => answer,
            // It only sets options of a socket.
            never = latency::avoid_delays(process) => match never {},
        };

        let last_output = match answer {
            Ok(Ok(line)) => return Ok(line),
            Ok(Err(last_output)) => Some(last_output),
            Err(_) => None,
        };
        let mut words = Vec::new();
        messages.rewind().and_then(|()| messages.read_to_end(&mut words)).map_err(failed)?;
        let error = SshError::of_login(target, &String::from_utf8_lossy(&words));
        Err(login_error(&mut child, error, last_output, limit))
    }
}
