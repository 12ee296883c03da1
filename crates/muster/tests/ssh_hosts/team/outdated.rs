//! Refuses outdated copies of the state and former secrets, and hides values that derive from secrets.
