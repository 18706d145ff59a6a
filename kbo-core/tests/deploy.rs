//! Deploying files to many nodes. Whatever fails, either all nodes have the new files or all have the old ones, or the
//! error names the exceptions.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use kbo_core::deploy::{Deployment, Target, Undone};
use kbo_core::ids::NodeName;
use kbo_core::manifest::Sha256;
use kbo_core::ports::node::*;
use kbo_core::run::cancel::Cancel;
use kbo_core::run::report::Outcome;
use kbo_testing::{FakeFile, FilesDir, MockNodeFiles, sha256};

const DIR: &str = "/certs";

type Files = BTreeMap<String, Vec<u8>>;

#[derive(Default)]
struct Plan {
    count: usize,
    strikes: Vec<(usize, bool)>,
    kinds: Vec<&'static str>,
    dead: Vec<NodeName>,
    dies: bool,
}

/// The directory of a node. The n-th operation on all nodes can be made to fail, before or after it has taken effect.
struct Dir {
    name: NodeName,
    disk: Mutex<FilesDir>,
    plan: Arc<Mutex<Plan>>,
}

impl Named for Dir {
    fn name(&self) -> &NodeName {
        &self.name
    }
}

#[async_trait]
impl NodeFiles for Dir {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        let broken = || NodeError::new(NodeErrorKind::Unreachable, format!("{} has gone", self.name));
        let strike = {
            let mut plan = self.plan.lock().unwrap();
            let at = plan.count;
            plan.count += 1;
            plan.kinds.push(request.name());
            let strike = plan
                .strikes
                .iter()
                .find(|(when, _)| *when == at)
                .map(|(_, after)| *after);
            if plan.dead.contains(&self.name) {
                return Err(broken());
            }
            if strike.is_some() && plan.dies {
                plan.dead.push(self.name.clone());
            }
            strike
        };
        if strike == Some(false) {
            return Err(broken());
        }
        let done = self.disk.lock().unwrap().carry_out(request, (0, 0));
        if strike == Some(true) { Err(broken()) } else { done }
    }
}

struct Scene {
    dirs: Vec<Arc<Dir>>,
    plan: Arc<Mutex<Plan>>,
    deployment: Deployment,
}

fn file(name: &str) -> (NewFile, Sha256) {
    let file = NewFile {
        name: name.to_owned(),
        bytes: b"new".to_vec().into(),
        mode: 0o600,
        owner: None,
    };
    (file, sha256(b"new"))
}

impl Scene {
    fn new() -> Self {
        let plan = Arc::new(Mutex::new(Plan::default()));
        let dir = |name: &str| {
            let old = FakeFile {
                bytes: b"old".to_vec(),
                mode: 0o600,
                owner: (0, 0),
            };
            let mut disk = FilesDir::default();
            disk.live.insert("keystore.p12".to_owned(), old);
            Arc::new(Dir {
                name: name.parse().unwrap(),
                disk: Mutex::new(disk),
                plan: Arc::clone(&plan),
            })
        };
        let dirs: Vec<Arc<Dir>> = ["c1", "b1", "b2"].map(dir).into();
        let target = |dir: &Arc<Dir>| Target {
            node: Arc::clone(dir) as Arc<dyn NodeFiles>,
            files: vec![file("keystore.p12"), file("truststore.p12")],
        };
        let deployment = Deployment {
            run: "20261125T050000Z".parse().unwrap(),
            dir: DIR.to_owned(),
            targets: dirs.iter().map(target).collect(),
            parallel: 2,
            cancel: Cancel::default(),
        };
        Self { dirs, plan, deployment }
    }

    fn live(&self) -> Vec<Files> {
        self.dirs
            .iter()
            .map(|dir| {
                let disk = dir.disk.lock().unwrap();
                let live = disk.live.iter();
                live.map(|(name, file)| (name.clone(), file.bytes.clone())).collect()
            })
            .collect()
    }

    fn is_new(&self) -> Vec<bool> {
        let new = |files: &Files| files.len() == 2 && files.values().all(|bytes| bytes == b"new");
        self.live().iter().map(new).collect()
    }

    fn is_old(&self) -> Vec<bool> {
        let old = |files: &Files| files.len() == 1 && files.values().all(|bytes| bytes == b"old");
        self.live().iter().map(old).collect()
    }

    fn strike(&self, at: usize, after: bool, dies: bool) {
        let mut plan = self.plan.lock().unwrap();
        let at = plan.count + at;
        plan.strikes = vec![(at, after)];
        plan.dies = dies;
    }
}

#[tokio::test]
async fn everything_is_staged_everywhere_before_anything_is_put_in_place() {
    let scene = Scene::new();
    let before = scene.deployment.look().await.unwrap();
    assert!(before.iter().all(|node| !node.is_same()));
    assert_eq!(
        (&before[0].missing[..], &before[0].different[..]),
        (&["truststore.p12".to_owned()][..], &["keystore.p12".to_owned()][..])
    );
    scene.deployment.run().await.unwrap();
    assert_eq!(scene.is_new(), [true; 3]);
    let kinds = scene.plan.lock().unwrap().kinds.clone();
    assert_eq!(kinds[3..], ["stage", "stage", "stage", "commit", "commit", "commit"]);
    assert!(scene.deployment.look().await.unwrap().iter().all(|node| node.is_same()));
}

/// A failure at every operation, before or after it takes effect, on a node that recovers or stays dead.
#[tokio::test]
async fn whatever_fails_all_have_the_old_files_or_it_is_said_who_has_not() {
    let mut seen = vec![];
    for at in 0..6 {
        for after in [false, true] {
            for dies in [false, true] {
                let scene = Scene::new();
                scene.strike(at, after, dies);
                let undone = scene.deployment.run().await.unwrap_err();
                let label = format!("{at} {after} {dies}: {undone:?}");
                match undone.outcome {
                    Outcome::Refused => assert!(at < 3, "{label}"),
                    Outcome::Failed => assert!(at >= 3 && !dies, "{label}"),
                    Outcome::NeedsPerson => assert!(at >= 3 && dies, "{label}"),
                    _ => panic!("{label}"),
                }
                let dead = scene.plan.lock().unwrap().dead.clone();
                for (dir, is_old) in scene.dirs.iter().zip(scene.is_old()) {
                    assert!(is_old || dead.contains(&dir.name), "{}: {label}", dir.name);
                }
                let left = |dir: &Arc<Dir>| dir.disk.lock().unwrap().is_staged() && !dead.contains(&dir.name);
                assert!(!scene.dirs.iter().any(left), "{label}");
                let stuck = match undone.outcome {
                    Outcome::NeedsPerson => dead,
                    _ => vec![],
                };
                assert_eq!(undone.stuck, stuck, "{label}");
                seen.push(undone.outcome);
            }
        }
    }
    for outcome in [Outcome::Refused, Outcome::Failed, Outcome::NeedsPerson] {
        assert!(seen.contains(&outcome));
    }
}

#[tokio::test]
async fn an_interruption_before_anything_is_in_place_leaves_nothing_behind() {
    let scene = Scene::new();
    scene.deployment.cancel.ask();
    let undone = scene.deployment.run().await.unwrap_err();
    assert_eq!(
        undone,
        Undone {
            outcome: Outcome::Interrupted,
            failures: vec![],
            stuck: vec![],
        }
    );
    assert_eq!(scene.is_old(), [true; 3]);
    assert!(!scene.dirs.iter().any(|dir| dir.disk.lock().unwrap().is_staged()));
}

#[tokio::test]
async fn a_rollback_exchanges_old_and_new_on_all_nodes() {
    let scene = Scene::new();
    scene.deployment.run().await.unwrap();
    scene.deployment.roll_back().await.unwrap();
    assert_eq!(scene.is_old(), [true; 3]);
    scene.deployment.roll_back().await.unwrap();
    assert_eq!(scene.is_new(), [true; 3]);
}

#[tokio::test]
async fn a_rollback_is_refused_where_nodes_keep_files_of_different_deployments() {
    let mut scene = Scene::new();
    scene.deployment.run().await.unwrap();
    // The second deployment only reaches one node.
    let all = std::mem::take(&mut scene.deployment.targets);
    let (some, others): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|target| target.node.name() == &scene.dirs[1].name);
    scene.deployment.targets = some;
    scene.deployment.run = "20261130T030000Z".parse().unwrap();
    scene.deployment.run().await.unwrap();
    let before: Vec<FilesDir> = scene.dirs.iter().map(|dir| dir.disk.lock().unwrap().clone()).collect();
    scene.deployment.targets.extend(others);
    let undone = scene.deployment.roll_back().await.unwrap_err();
    assert_eq!(undone.outcome, Outcome::Refused);
    let told = undone.failures[0].to_string();
    let last = format!("--rollback {}` reverts the last one", scene.dirs[1].name);
    assert!(told.contains("20261130T030000Z") && told.contains(&last), "{told}");
    let after: Vec<FilesDir> = scene.dirs.iter().map(|dir| dir.disk.lock().unwrap().clone()).collect();
    assert_eq!(before, after);
    // Files of a single deployment can be rolled back.
    scene.deployment.targets.truncate(1);
    scene.deployment.roll_back().await.unwrap();
}

#[tokio::test]
async fn a_rollback_of_all_nodes_does_not_reverse_one_of_some_and_its_hint_completes_that() {
    let mut scene = Scene::new();
    scene.deployment.run().await.unwrap();
    let others = scene.deployment.targets.split_off(1);
    scene.deployment.roll_back().await.unwrap();
    scene.deployment.targets.extend(others);
    let foretold = scene.deployment.check_rollback().await.unwrap_err();
    assert_eq!(scene.deployment.roll_back().await.unwrap_err(), foretold);
    assert_eq!(scene.is_new(), [false, true, true]);
    let rest = format!("--rollback {} {}`", scene.dirs[1].name, scene.dirs[2].name);
    assert!(foretold.failures[0].to_string().contains(&rest), "{foretold:?}");
}

#[tokio::test]
async fn a_rollback_is_refused_where_a_node_keeps_no_earlier_files() {
    let scene = Scene::new();
    scene.deployment.run().await.unwrap();
    *scene.dirs[1].disk.lock().unwrap() = FilesDir::default();
    let undone = scene.deployment.roll_back().await.unwrap_err();
    assert_eq!(undone.outcome, Outcome::Refused);
    let failed: Vec<_> = undone.failures.iter().map(|failure| failure.node.as_ref()).collect();
    assert_eq!((failed, undone.stuck), (vec![Some(&scene.dirs[1].name)], vec![]));
    assert_eq!(scene.is_new(), [true, false, true]);
}

/// If the answer to an exchange is lost, the directory is checked before the exchange is repeated.
#[tokio::test]
async fn a_rollback_that_fails_somewhere_is_taken_back_everywhere_or_it_is_said_where_not() {
    for at in 6..9 {
        for after in [false, true] {
            for dies in [false, true] {
                let scene = Scene::new();
                scene.deployment.run().await.unwrap();
                scene.strike(at, after, dies);
                let undone = scene.deployment.roll_back().await.unwrap_err();
                let label = format!("{at} {after} {dies}: {undone:?}");
                let dead = scene.plan.lock().unwrap().dead.clone();
                let outcome = match dies {
                    true => Outcome::NeedsPerson,
                    false => Outcome::Failed,
                };
                assert_eq!((undone.outcome, &undone.stuck), (outcome, &dead), "{label}");
                for (dir, is_new) in scene.dirs.iter().zip(scene.is_new()) {
                    assert!(is_new || dead.contains(&dir.name), "{}: {label}", dir.name);
                }
            }
        }
    }
}

/// A file that the deployment added is distinguished from an identical one that existed before.
#[tokio::test]
async fn a_rollback_of_a_file_without_predecessor_is_taken_back_where_another_node_fails() {
    let mut scene = Scene::new();
    scene.deployment.run().await.unwrap();
    let mut more = scene.deployment.targets[0].files.clone();
    more.push(file("keystore.jks"));
    for target in &mut scene.deployment.targets {
        target.files.clone_from(&more);
    }
    scene.deployment.run = "20261125T060000Z".parse().unwrap();
    scene.deployment.run().await.unwrap();
    let before = scene.live();
    scene.strike(8, false, false);
    assert_eq!(scene.deployment.roll_back().await.unwrap_err().outcome, Outcome::Failed);
    assert_eq!(scene.live(), before);
}

#[tokio::test]
async fn a_node_that_needs_nothing_keeps_what_it_had_before() {
    let mut scene = Scene::new();
    scene.deployment.run().await.unwrap();
    // One node gets its old file back by hand.
    let old = scene.dirs[2].disk.lock().unwrap().live["keystore.p12"].clone();
    let old = FakeFile {
        bytes: b"old".to_vec(),
        ..old
    };
    scene.dirs[2].disk.lock().unwrap().live = [("keystore.p12".to_owned(), old)].into();
    scene.deployment.run = "20261125T060000Z".parse().unwrap();
    let compared = scene.deployment.look().await.unwrap();
    let all = scene.deployment.targets.len();
    scene.deployment.leave_out_the_same(&compared);
    assert_eq!((all, scene.deployment.targets.len()), (3, 1));
    scene.deployment.run().await.unwrap();
    assert_eq!(scene.is_new(), [true; 3]);
    for dir in &scene.dirs {
        let back = FilesRequest::Rollback { dir: DIR.to_owned() };
        dir.disk.lock().unwrap().carry_out(&back, (0, 0)).unwrap();
    }
    assert_eq!(scene.is_old(), [true; 3]);
}

/// A node that keeps earlier files or none, and may be looked at. A mock panics at every other request.
fn only_looked_at(name: &str, previous: &[&str]) -> Target {
    let report = FilesReport {
        files: vec![],
        previous: previous.iter().map(|name| (*name).to_owned()).collect(),
        kept: None,
    };
    let mut node = MockNodeFiles::new();
    node.expect_name().return_const(name.parse::<NodeName>().unwrap());
    node.expect_files()
        .withf(|request| matches!(request, FilesRequest::Look { .. }))
        .returning(move |_| Ok(report.clone()));
    Target {
        node: Arc::new(node),
        files: vec![],
    }
}

#[tokio::test]
async fn no_node_is_asked_for_a_rollback_where_one_keeps_no_earlier_files() {
    let deployment = Deployment {
        targets: vec![only_looked_at("b1", &["keystore.p12"]), only_looked_at("b2", &[])],
        ..Scene::new().deployment
    };
    let undone = deployment.roll_back().await.unwrap_err();
    assert_eq!(undone.outcome, Outcome::Refused);
    assert_eq!(undone.failures.len(), 1, "{undone:?}");
    assert_eq!(undone.failures[0].node, Some("b2".parse().unwrap()));
}
