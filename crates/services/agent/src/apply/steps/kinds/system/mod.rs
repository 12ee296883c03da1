//! Applies settings of the whole machine.

mod etc_hosts;
mod final_message;
pub(in crate::apply) mod hostname;
pub(in crate::apply) mod power_state;
mod timezone;

use std::path::Path;

use crate::apply::steps::{StepError, files};

fn read(path: &Path) -> Result<Option<String>, StepError> {
    Ok(files::read(path)?.map(|text| String::from_utf8_lossy(&text).into_owned()))
}
