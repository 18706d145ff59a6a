//! SHA-256 of two messages at once.
