//! Declares settings of the whole machine.

pub mod etc_hosts;
pub mod final_message;
pub mod hostname;
pub mod power_state;
pub mod timezone;
