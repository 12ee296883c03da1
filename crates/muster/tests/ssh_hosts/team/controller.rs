//! Moves the state to a controller on a host, and works through SSH.
