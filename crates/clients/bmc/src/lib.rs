//! Management controllers.
