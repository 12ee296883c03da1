//! The boot service.
