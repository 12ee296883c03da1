//! Volumes: their section of the cluster file, their state as LVM reports it, and the steps that change them.
//!
//! A volume is a volume group with one logical volume. Its state is on its node, so each plan starts from a new report; the
//! owner records only its identity.

mod config;
mod grow;
mod identity;
mod report;
mod script;
mod section;
mod shrink;
mod step;
#[cfg(test)]
mod tests;

pub use config::{cloud_config, configured};
pub use grow::{Wanted, plan_growth};
pub use identity::{check_blank, check_identity, identify, overwritten};
pub use report::{AddedDisk, Logical, MissingSupport, Physical, Report, Volume, report_script};
pub use script::{ClientStep, minimum_script};
pub use section::{Definition, Volumes, check_name, check_path, check_size, place};
pub use shrink::{Shrink, mount_points, plan_removal, plan_resumption, plan_shrink};
pub use step::{Refusal, Source, Step};
