//! Moves the state to a controller on a host, and works through SSH.

mod guards;
mod guide;
mod lab_guides;
mod moves;
mod own_host;
mod recovery;
mod site;
mod work;
mod year;
