//! Calls a plug-in, and accepts only answers that follow the protocol.

use std::sync::Arc;
use std::time::Duration;

use muster_provider::{Credentials, ProviderError, Status};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::sync::OnceCell;

use crate::Result;
use crate::discovery::PROGRAM_PREFIX;
use crate::process::{Ended, Transport};
use crate::protocol::{Description, Refusal, RefusalKind, VERSION, VISIBLE_WITHIN_MAX};
use crate::settings::Settings;

/// For calls that change nothing; below the engine's limit for a list.
const READ_TIMEOUT: Duration = Duration::from_secs(25);
const CHANGE_TIMEOUT: Duration = Duration::from_mins(5);
const QUOTED_LINES: usize = 3;
const QUOTED_CHARACTERS: usize = 600;
const REPORT: &str = "report this to the author of the plug-in";

pub(crate) struct Client {
    name: &'static str,
    transport: Arc<dyn Transport>,
    pub(crate) settings: Settings,
    /// By their names in the cluster file.
    secrets: Credentials,
    description: OnceCell<Description>,
}

pub(crate) struct CallError {
    pub(crate) error: ProviderError,
    /// It is certain that the call has had no effect.
    pub(crate) is_unchanged: bool,
}

impl From<ProviderError> for CallError {
    fn from(error: ProviderError) -> Self {
        Self { error, is_unchanged: false }
    }
}

impl From<CallError> for ProviderError {
    fn from(failed: CallError) -> Self {
        failed.error
    }
}

impl Client {
    pub(crate) fn new(
        name: &'static str,
        transport: Arc<dyn Transport>,
        settings: Settings,
        secrets: Credentials,
    ) -> Self {
        Self { name, transport, settings, secrets, description: OnceCell::new() }
    }

    pub(crate) fn program(&self) -> String {
        format!("{PROGRAM_PREFIX}{}", self.name)
    }

    /// Asks the plug-in until it has answered once.
    pub(crate) async fn describe(&self) -> Result<&Description> {
        self.description.get_or_try_init(|| self.ask_for_description()).await
    }

    /// `None` while the plug-in has not answered.
    pub(crate) fn description(&self) -> Option<&Description> {
        self.description.get()
    }

    pub(crate) fn has(&self, operation: &str) -> bool {
        self.description().is_some_and(|description| description.operations.contains(operation))
    }

    pub(crate) fn visible_within(&self) -> Duration {
        self.description().map_or(VISIBLE_WITHIN_MAX, |description| Duration::from_secs(description.visible_within_s))
    }

    /// `fields` is an object with what the operation needs besides settings and credentials.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        mut fields: Value,
    ) -> std::result::Result<T, CallError> {
        let unsent = |error: ProviderError| CallError { error, is_unchanged: true };
        self.describe().await.map_err(unsent)?;
        let credentials = self.credentials().map_err(unsent)?;
        fields["settings"] = Value::Object(self.settings.passed_on.clone());
        fields["credentials"] =
            Value::Object(credentials.iter().map(|(key, value)| (key.clone(), json!(value.expose()))).collect());
        let answer = self.exchange(operation, fields, &credentials).await?;
        Ok(self.parse(operation, answer, &credentials)?)
    }

    /// The error for an answer that does not follow the protocol.
    pub(crate) fn invalid(&self, operation: &'static str, reason: &str) -> ProviderError {
        ProviderError::permanent(operation, format!("the answer of {} is invalid: {reason}", self.program()))
            .hint(REPORT)
    }

    async fn ask_for_description(&self) -> Result<Description> {
        const OPERATION: &str = "describe";
        let answer = self.exchange(OPERATION, json!({}), &Credentials::new()).await?;
        // The other fields may differ between versions.
        let version = answer.get("protocol").and_then(Value::as_u64);
        let version = version.ok_or_else(|| self.invalid(OPERATION, "it lacks the number `protocol`"))?;
        if version != VERSION {
            let message =
                format!("{} uses version {version} of the protocol, and Muster version {VERSION}", self.program());
            return Err(ProviderError::permanent(OPERATION, message).hint("update the older of the two"));
        }
        let description: Description = self.parse(OPERATION, answer, &Credentials::new())?;
        if description.visible_within_s > VISIBLE_WITHIN_MAX.as_secs() {
            return Err(
                self.invalid(OPERATION, &format!("`visible_within_s` is above {}", VISIBLE_WITHIN_MAX.as_secs()))
            );
        }
        if description.operations.contains("stop") && !description.operations.contains("start") {
            return Err(self.invalid(OPERATION, "it has `stop` without `start`"));
        }
        Ok(description)
    }

    /// Secrets that are not known yet are left out.
    fn credentials(&self) -> Result<Credentials> {
        let mut credentials = match &self.settings.auth_data {
            Some(auth_data) => auth_data.credentials()?,
            None => Credentials::new(),
        };
        for (key, secret) in &self.settings.credentials {
            credentials.extend(self.secrets.get(secret).map(|value| (key.clone(), value.clone())));
        }
        Ok(credentials)
    }

    fn parse<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        answer: Map<String, Value>,
        credentials: &Credentials,
    ) -> Result<T> {
        serde_json::from_value(Value::Object(answer))
            .map_err(|error| self.invalid(operation, &quoted(&error.to_string(), credentials)))
    }

    async fn exchange(
        &self,
        operation: &'static str,
        mut request: Value,
        credentials: &Credentials,
    ) -> std::result::Result<Map<String, Value>, CallError> {
        request["protocol"] = json!(VERSION);
        let (program, line) = (self.program(), request.to_string());
        let mut limit = self.settings.timeout.unwrap_or(CHANGE_TIMEOUT);
        if matches!(operation, "describe" | "list" | "check" | "console") {
            limit = limit.min(READ_TIMEOUT);
        }
        let Ended { code, output, messages } =
            match tokio::time::timeout(limit, self.transport.run(operation, &line)).await {
                Ok(Ok(ended)) => ended,
                Ok(Err(error)) => return Err(ProviderError::permanent(operation, format!("{program}: {error}")).into()),
                Err(_) => {
                    let message = format!("{program} has not answered within {limit:?}, and was ended");
                    return Err(ProviderError::temporary(operation, message)
                        .hint("check that it reaches its cloud")
                        .into());
                }
            };
        let quote = |text: &[u8]| quoted(&String::from_utf8_lossy(text), credentials);
        let mut answer = serde_json::from_slice::<Map<String, Value>>(&output).ok();
        if let Some(refusal) =
            answer.as_mut().and_then(|answer| answer.remove("error")).filter(|error| !error.is_null())
        {
            let refusal: Refusal = serde_json::from_value(refusal).map_err(|error| {
                self.invalid(operation, &format!("`error`: {}", quote(error.to_string().as_bytes())))
            })?;
            let status = match refusal.kind {
                RefusalKind::Permanent => Status::Permanent,
                RefusalKind::Temporary => Status::Temporary,
                RefusalKind::Throttled => Status::Throttled,
            };
            let error =
                ProviderError { status, ..ProviderError::permanent(operation, quote(refusal.message.as_bytes())) };
            return Err(CallError {
                error: error.hint(quote(refusal.hint.unwrap_or_default().as_bytes())),
                is_unchanged: refusal.unchanged || status == Status::Throttled,
            });
        }
        if code != 0 {
            let message = format!("{program} has ended with the code {code}: {}", quote(&messages));
            return Err(ProviderError::temporary(operation, message.trim_end_matches([':', ' '])).hint(REPORT).into());
        }
        answer.ok_or_else(|| self.invalid(operation, &format!("`{}` is not an object of JSON", quote(&output))).into())
    }
}

/// The last lines of a text as one short line, without credentials and control characters.
fn quoted(text: &str, credentials: &Credentials) -> String {
    let secrets = credentials.values().map(|value| value.expose().as_str()).filter(|value| !value.is_empty());
    let text = secrets.flat_map(spellings).fold(text.to_owned(), |text, secret| text.replace(&secret, "***"));
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let end = lines[lines.len().saturating_sub(QUOTED_LINES)..].join("; ");
    end.chars().filter(|character| !character.is_control()).take(QUOTED_CHARACTERS).collect()
}

/// A text in JSON with only ASCII, as Python writes it; in other JSON; and as it is.
fn spellings(secret: &str) -> [String; 3] {
    let in_quotes = json!(secret).to_string();
    let escaped = &in_quotes[1..in_quotes.len() - 1];
    let spell = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    [escaped.encode_utf16().map(spell).collect(), escaped.to_owned(), secret.to_owned()]
}
