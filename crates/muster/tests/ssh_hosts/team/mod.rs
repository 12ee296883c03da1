//! Several administrators with their own laptops, and their controller.

mod controller;
mod leavers;
mod notify;
mod outdated;
