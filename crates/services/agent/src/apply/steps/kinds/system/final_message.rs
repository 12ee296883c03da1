//! Logs the message at the end of a document.

use async_trait::async_trait;
use muster_cloudinit::{FinalMessage, expand_message};
use muster_types::Timestamp;

use crate::apply::journal::StepDetails;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for FinalMessage {
    fn observe(&self, _: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(Vec::new())
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let uptime =
            crate::resources::boot::uptime_seconds().map_or_else(|_| "?".to_owned(), |seconds| format!("{seconds:.2}"));
        let now = Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC);
        let variables = [
            ("timestamp", jiff::fmt::rfc2822::to_string(&now).unwrap_or_else(|_| now.timestamp().to_string())),
            ("uptime", uptime),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
            ("datasource", "muster".to_owned()),
        ];
        context.log.line(expand_message(self.0.trim_end(), &variables).as_str()).map_err(StepError::Log)?;
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["final_message: one", "final_message: two"],
            setup: "",
            existing: "",
            by_hand: "",
            probe: "grep -rhow -e one -e two ../state/apply/logs | tail -n 1",
            shows: ["one", "two"],
            kept: &[],
        }
    }
}
