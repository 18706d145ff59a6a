//! What a restore has to prove, and what it keeps or holds for a while.

pub mod hold;
pub mod replaced;
pub mod served;
pub mod streams;
