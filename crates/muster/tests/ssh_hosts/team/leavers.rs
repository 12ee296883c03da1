//! Finds the ways in that a person has, and ends them.
