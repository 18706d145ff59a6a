//! The Rust that the last release shows to its users compiles against today's library. Compiling is the whole test: the code needs a
//! cluster, so nothing calls it, and it costs no machine code.
//!
//! `freeze.sh` has copied it into `testdata`. If this fails, a user's program breaks. Change a copy only together with an upgrade step
//! in the changelog.

// Frozen code cannot follow new lints.
#[cfg(not(clippy))]
#[rustfmt::skip]
#[expect(unused, unnameable_test_items, reason = "it is only compiled")]
#[path = "../../testdata/0.5"]
mod of_0_5 {
    include!("../../testdata/0.5/manual.rs");
    include!("../../testdata/0.5/sentences.rs");
    include!("../../testdata/0.5/guide.rs");

    mod examples {
        mod backup;
        mod branch;
        mod certificates;
        mod drill;
        mod replay;
        mod reset;
        mod restore;
        mod verify;
    }
}
