//! What tests of the crates take for granted, because the lab has it. Without it they are left out by name.

use crate::lab::{self, Lack};

enum Need {
    Lab,
    LoopDevices,
    Programs(&'static str),
}

use Need::{Lab, LoopDevices, Programs};

/// The test program, a part of the tests' names, and what they need. An empty part stands for the whole program.
const NEEDS: &[(&str, &str, Need)] = &[
    ("kbo-transport/ssh_carrier", "", Lab),
    ("kbo-transport/docker_carrier", "", Lab),
    ("kbo-certs/stores", "", Lab),
    ("xtask/sources", "power_cut::disk::", LoopDevices),
    ("xtask/sources", "dist::sign::", Programs("ssh-keygen")),
];

/// The parts of names that a program has to leave out here, each with the reason.
pub(super) fn unmet(program: &str) -> Vec<(&'static str, Lack)> {
    let own = NEEDS.iter().filter(|(title, ..)| *title == program);
    own.filter_map(|(_, part, need)| Some((*part, need.require().err()?)))
        .collect()
}

impl Need {
    fn require(&self) -> Result<(), Lack> {
        match self {
            Lab => lab::possible(),
            LoopDevices => lab::require_loop_devices(),
            Programs(names) => names.split(' ').try_for_each(|name| {
                Lack::unless(lab::present(name), &format!("it needs the program {name}, or the lab"))
            }),
        }
    }
}
