use std::net::{Ipv4Addr, TcpListener, TcpStream};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
/// Passes while a test sleeps.
const MOMENT: Duration = Duration::from_millis(20);

fn wanted(idle: Duration) -> BranchRequest {
    BranchRequest {
        idle,
        ..BranchRequest::default()
    }
}

fn kept() -> BranchRequest {
    BranchRequest {
        keep: true,
        ..wanted(Duration::ZERO)
    }
}

/// Each name is that of a detached branch, and of its template of 100 bytes.
fn registry<const N: usize>(branches: [(&str, BranchRequest); N]) -> Registry {
    let mut registry = Registry::new();
    registry.expiry = Expiry::of(Duration::ZERO);
    for (name, wanted) in branches {
        let backup = Unpacked {
            template: Template::new(PathBuf::new()),
            info: TemplateInfo {
                cluster: "shop".parse().unwrap(),
                backup: "20260101T000000Z".parse().unwrap(),
                bytes: 100,
            },
            cluster_id: "4L6g3nShT-eMCtK--X86sw".parse().unwrap(),
            settings: Settings::default(),
            expectation: Expectation::default(),
            is_made_up: false,
            schemas: Arc::default(),
            _folder: Scratch(PathBuf::new()),
        };
        let mut branch = Branch::new(Server::without_kafka(), (name, &backup.info), wanted, None);
        branch.detached = Some(Instant::now());
        registry.templates.insert(name.to_owned(), Arc::new(backup).into());
        registry.branches.insert(name.to_owned(), branch);
    }
    registry
}

/// The branches and the templates that do not expire now.
fn survivors(registry: &mut Registry) -> [String; 2] {
    registry.expire();
    [names(&registry.branches), names(&registry.templates)]
}

fn names<T>(map: &BTreeMap<String, T>) -> String {
    Vec::from_iter(map.keys().cloned()).join(" ")
}

#[test]
fn an_idle_branch_expires_unless_it_is_kept_or_held_by_its_process() {
    let due = || wanted(Duration::ZERO);
    let mut registry = registry([
        ("held", due()),
        ("idle", due()),
        ("kept", kept()),
        ("young", wanted(HOUR)),
    ]);
    registry.branches.get_mut("held").unwrap().detached = None;
    assert_eq!(survivors(&mut registry), ["held kept young"; 2]);
    let listed = registry.list().branches;
    assert!(listed.iter().map(|one| one.expires.is_some()).eq([false, false, true]));
}

#[test]
fn a_connected_client_keeps_its_branch() {
    let mut registry = registry([("idle", wanted(MOMENT)), ("used", wanted(MOMENT))]);
    let kafka = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let server = &registry.branches["used"].server;
    let gate = &server.gates[0];
    assert!(
        gate.open(kafka.local_addr().unwrap(), &server.schema_registry, None, || ())
            .unwrap()
    );
    let client = TcpStream::connect(gate.address()).unwrap();
    let soon = || (0..500).inspect(|_| std::thread::sleep(MOMENT));
    assert!(soon().any(|_| gate.idle().is_zero()));
    assert_eq!(survivors(&mut registry)[0], "used");
    drop((client, kafka));
    assert!(soon().any(|_| survivors(&mut registry)[0].is_empty()));
}

#[test]
fn a_template_outlives_its_branch_by_the_longest_time_asked_for_unless_it_is_of_live() {
    let live = BranchRequest {
        is_last: true,
        ..wanted(HOUR)
    };
    let mut registry = registry([
        ("hour", wanted(HOUR)),
        ("kept", kept()),
        ("live", live),
        ("moment", wanted(MOMENT)),
    ]);
    for name in ["hour", "kept", "live", "moment"] {
        registry.remove(name).unwrap();
    }
    registry.renew("hour", &wanted(MOMENT), MOMENT);
    std::thread::sleep(MOMENT);
    assert_eq!(survivors(&mut registry), ["", "hour kept"]);
}

#[test]
fn a_host_is_over_only_without_templates_and_lines_and_after_its_idle_time() {
    let mut registry = registry([("one", wanted(Duration::ZERO))]);
    let claim = Arc::clone(&registry.templates["one"].backup);
    assert!(survivors(&mut registry) == ["", "one"] && !registry.is_over());
    drop(claim);
    assert!(survivors(&mut registry) == ["", ""] && registry.is_over());
    registry.lines = 1;
    assert!(!registry.is_over());
    registry.lines = 0;
    registry.renew("one", &wanted(HOUR), HOUR);
    assert!(!registry.is_over());
}

#[test]
fn only_unused_templates_are_evicted_and_only_if_that_makes_room() {
    let mut registry = registry([
        ("claimed", wanted(HOUR)),
        ("kept", kept()),
        ("unused", wanted(HOUR)),
        ("used", wanted(HOUR)),
    ]);
    let _claim = Arc::clone(&registry.templates["claimed"].backup);
    for name in ["claimed", "kept", "unused"] {
        registry.remove(name).unwrap();
    }
    assert!(registry.evict(151, 50).is_empty());
    assert_eq!(registry.evict(150, 50).len(), 1);
    assert_eq!(names(&registry.templates), "claimed kept used");
}
