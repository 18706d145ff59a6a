//! Damages each part of a store in each way, and checks the next commands. None of them may accept damaged data, and
//! a rotation must leave a good backup. `KBO_DAMAGE_MATRIX` names a file for the table; without it, the table must equal testdata/damage.txt.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use kbo_archive::store::DirStore;
use kbo_core::ids::BackupId;
use kbo_core::ports::store::BackupStore;

use crate::scene::{self, Scene};
use crate::staged;

/// The newest backup, the previous one, and a pinned backup of configuration.
const NEWEST: &str = "20261124T030000Z";
const BEFORE: &str = "20261123T030000Z";
const PINNED: &str = "20261123T040000Z";

/// What is damaged.
#[derive(Clone, Copy)]
struct Place {
    name: &'static str,
    file: &'static str,
    /// A file of the same kind with different content.
    other: Option<&'static str>,
    /// Whether its loss can be detected: a store without it differs from one that never had it.
    is_missed: bool,
}

const PLACES: [Place; 6] = [
    Place {
        name: "an archive",
        file: "cluster/rotated/2026/11/24/20261124T030000Z/kafka-1.data.tar.zst",
        other: Some("cluster/rotated/2026/11/23/20261123T030000Z/kafka-1.data.tar.zst"),
        is_missed: true,
    },
    Place {
        name: "`manifest.json`",
        file: "cluster/rotated/2026/11/24/20261124T030000Z/manifest.json",
        other: Some("cluster/rotated/2026/11/23/20261123T030000Z/manifest.json"),
        is_missed: true,
    },
    Place {
        name: "`SHA256SUMS`",
        file: "cluster/rotated/2026/11/24/20261124T030000Z/SHA256SUMS",
        other: Some("cluster/rotated/2026/11/23/20261123T030000Z/SHA256SUMS"),
        is_missed: true,
    },
    Place {
        name: "`pin.json`",
        file: "config/pinned/2026/11/23/20261123T040000Z/pin.json",
        other: None,
        is_missed: false,
    },
    Place {
        name: "`kbo-store.json`",
        file: "kbo-store.json",
        other: None,
        is_missed: true,
    },
    Place {
        name: "the noted cluster id",
        file: ".kbo/identity/dev.json",
        other: None,
        is_missed: false,
    },
];

/// What is done to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    Flip,
    Cut,
    Delete,
    Append,
    Edit,
    Stale,
    Swap,
    Double,
}

impl Damage {
    const ALL: [(Self, &str); 8] = [
        (Self::Flip, "one bit flipped"),
        (Self::Cut, "cut in half"),
        (Self::Delete, "deleted"),
        (Self::Append, "bytes appended"),
        (Self::Edit, "edited by hand"),
        (Self::Stale, "replaced by that of another backup"),
        (Self::Swap, "swapped with that of another node"),
        (Self::Double, "there twice, under a second name"),
    ];

    /// Whether this damage is possible at that place.
    fn fits(self, place: &Place) -> bool {
        match self {
            Self::Stale => place.other.is_some(),
            Self::Swap => place.file.ends_with(".tar.zst"),
            Self::Double => place.other.is_some(),
            Self::Edit => !place.file.ends_with(".tar.zst"),
            _ => true,
        }
    }

    fn apply(self, root: &Path, place: &Place) {
        let path = root.join(place.file);
        let mut content = fs::read(&path).unwrap();
        let middle = content.len() / 2;
        match self {
            Self::Flip => content[middle] ^= 4,
            Self::Cut => content.truncate(middle),
            Self::Append => content.extend(b"\n#"),
            // Somebody changes one digit and nothing else.
            Self::Edit => {
                let digit = content.iter().rposition(|byte| (b'1'..b'9').contains(byte)).unwrap();
                content[digit] += 1;
            }
            Self::Delete => return fs::remove_file(&path).unwrap(),
            Self::Stale => content = fs::read(root.join(place.other.unwrap())).unwrap(),
            Self::Swap => {
                let other = path.with_file_name("kafka-2.data.tar.zst");
                fs::write(&path, fs::read(&other).unwrap()).unwrap();
                return fs::write(&other, content).unwrap();
            }
            Self::Double => return fs::write(path.with_extension("copy"), content).unwrap(),
        }
        fs::write(&path, content).unwrap();
    }
}

/// The files that a restore would put on the nodes, by path. `None` if the restore refuses the backup.
type Restored = Option<BTreeMap<PathBuf, Vec<u8>>>;

fn restored(root: &Path, id: &str) -> Restored {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let (store, id): (_, BackupId) = (DirStore::new(root), id.parse().unwrap());
        let manifest = store.manifest(&id).await.ok()?;
        let mut all = BTreeMap::new();
        for archive in &manifest.archives {
            let node = tempfile::tempdir().unwrap();
            let staged = staged::stage_one(&store, &id, archive, node.path()).await.ok()?;
            all.extend(
                staged
                    .into_iter()
                    .map(|(path, content)| (Path::new(&archive.name).join(path), content)),
            );
        }
        Some(all)
    })
}

/// The results of all commands on a damaged store. `wrong` collects what must never happen.
struct Seen {
    cells: [String; 7],
    wrong: Vec<String>,
}

const COMMANDS: [&str; 7] = ["verify", "list", "show", "restore", "rotate", "export", "import"];

/// Runs a command. A panic or an undocumented exit code is recorded in `wrong`.
fn run(scene: &Scene, arguments: &[&str], wrong: &mut Vec<String>) -> i32 {
    let output = scene.kbo(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(code @ 0..=7) if !said.contains("panicked") => code,
        _ => {
            wrong.push(format!("{arguments:?}: {:?}: {said}", output.status));
            -1
        }
    }
}

/// Whether a rotation keeps the pinned backup for its pin. It is also the last of its kind, which would hide the loss.
fn counts_as_pinned(scene: &Scene) -> bool {
    let (_, rotation) = scene.json(&["rotate", "--dry-run"]);
    let mut decisions = rotation["data"]["decisions"].as_array().into_iter().flatten();
    decisions.any(|decision| decision["id"] == PINNED && decision["pinned"] == true && decision["keep"] == true)
}

fn look(place: &Place, damage: Damage, whole: &BTreeMap<&str, Restored>, foreign: &str) -> Seen {
    let scene = Scene::of("v2");
    scene.configure("[retention]\ndays = 1\n");
    damage.apply(&scene.store(), place);
    let mut wrong = vec![];
    let verified = run(&scene, &["verify", "--all"], &mut wrong);
    let can_be_seen = place.is_missed || damage != Damage::Delete;
    if verified != if can_be_seen { 5 } else { 0 } {
        wrong.push(format!("verify ends with {verified}"));
    }
    let listed = run(&scene, &["list"], &mut wrong);
    let of = if place.file.contains(PINNED) { PINNED } else { NEWEST };
    let shown = run(&scene, &["show", of], &mut wrong);
    let restore = match restored(&scene.store(), of) {
        None => "refused",
        Some(files) if whole[of].as_ref() == Some(&files) => "as backed up",
        Some(_) => {
            wrong.push("a restore gives something else than was backed up".to_owned());
            "SOMETHING ELSE"
        }
    };
    let file = scene.temp.path().join("exported.tar");
    let exported = run(&scene, &["export", of, file.to_str().unwrap()], &mut wrong);
    if restore == "refused" && exported == 0 {
        wrong.push("a backup that cannot be restored was exported".to_owned());
    }
    let imported = run(&scene, &["import", foreign], &mut wrong);
    if of == PINNED && !counts_as_pinned(&scene) {
        wrong.push("the pin no longer protects its backup".to_owned());
    }
    let before = staged::files(&scene.store());
    let rotated = run(&scene, &["rotate", "--yes"], &mut wrong);
    let is_there = |id: &str| whole[id].is_some() && restored(&scene.store(), id) == whole[id];
    let stays = is_there(NEWEST) || is_there(BEFORE);
    // In a store that cannot be opened no backup is good, until somebody repairs it.
    if !stays && (rotated == 0 || staged::files(&scene.store()) != before) {
        wrong.push("a rotation went on although no good backup is left".to_owned());
    }
    let code = |code: i32| match code {
        0 => "goes on".to_owned(),
        code => format!("exit {code}"),
    };
    let found = if verified == 0 { "cannot tell" } else { "found" };
    let rotate = format!(
        "{}, {}",
        code(rotated),
        if stays { "a good one stays" } else { "nothing removed" }
    );
    let cells = [
        found.to_owned(),
        code(listed),
        code(shown),
        restore.to_owned(),
        rotate,
        code(exported),
        code(imported),
    ];
    Seen { cells, wrong }
}

#[test]
fn no_command_takes_a_damaged_store_for_a_whole_one() {
    let golden = Scene::of("v2");
    let whole: BTreeMap<&str, Restored> = [NEWEST, BEFORE, PINNED]
        .map(|id| (id, restored(&golden.store(), id)))
        .into();
    assert!(whole.values().all(Option::is_some));
    // A backup of the same cluster from another store.
    let (other, file) = (Scene::new(), golden.temp.path().join("foreign.tar"));
    let foreign = file.to_str().unwrap();
    assert_eq!(other.kbo(&["export", scene::ID, foreign]).status.code(), Some(0));

    let cases: Vec<(Place, Damage, &str)> = PLACES
        .into_iter()
        .flat_map(|place| Damage::ALL.map(|(damage, name)| (place, damage, name)))
        .filter(|(place, damage, _)| damage.fits(place))
        .collect();
    let (next, seen) = (Mutex::new(cases.iter().enumerate()), Mutex::new(BTreeMap::new()));
    let work = || loop {
        let Some((number, (place, damage, _))) = next.lock().unwrap().next() else {
            return;
        };
        let came = look(place, *damage, &whole, foreign);
        seen.lock().unwrap().insert(number, came);
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(work))));

    let mut table = format!(
        "| What | Damage | {} |\n|---|---|{}\n",
        COMMANDS.map(|name| format!("`{name}`")).join(" | "),
        "---|".repeat(7)
    );
    let mut wrong = String::new();
    for (number, came) in seen.into_inner().unwrap() {
        let (place, _, damage) = &cases[number];
        writeln!(table, "| {} | {damage} | {} |", place.name, came.cells.join(" | ")).unwrap();
        for what in came.wrong {
            writeln!(wrong, "{}, {damage}: {what}", place.name).unwrap();
        }
    }
    match std::env::var_os("KBO_DAMAGE_MATRIX") {
        Some(path) => fs::write(path, &table).unwrap(),
        None if table == include_str!("../../testdata/damage.txt") => {}
        None => wrong += "testdata/damage.txt has another table; if this one is right, run `cargo xtask damage`",
    }
    assert!(wrong.is_empty(), "{wrong}\n{table}");
}
