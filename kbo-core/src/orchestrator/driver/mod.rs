//! Drives a run through its plan, and leads each step and check to the subject that has its code.

mod checks;
mod execute;
mod outcome;
mod phases;
mod steps;
