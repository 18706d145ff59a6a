//! Each setting in kbo.toml is either applied as intended or refused with its key.

use super::*;
use crate::config::raw::{RawCluster, RawDefaults, RawStorage};
use crate::inventory::Dataset;
use crate::plan::Mode;

fn raw_node(name: &str, role: Role) -> RawNode {
    RawNode {
        pod: None,
        name: name.to_owned(),
        role,
        host: Some("10.0.0.1".to_owned()),
        container: None,
        transport: None,
        config: None,
        data: None,
        node_id: None,
        rack: None,
        unit: None,
        service: None,
        user: None,
        port: None,
        key: None,
        jump: None,
        r#become: None,
        agent_dir: None,
        certs_hosts: None,
    }
}

fn raw() -> Raw {
    Raw {
        cluster: RawCluster {
            name: Some("dev".to_owned()),
            id: None,
            retired: None,
        },
        storage: RawStorage {
            cold: Some("~/cold".into()),
            ..RawStorage::default()
        },
        defaults: RawDefaults {
            transport: None,
            config: Some(ConfigDirs::One("/data/config".to_owned())),
            data: Some(OneOrMany::One("/data/kafka/".to_owned())),
            ..RawDefaults::default()
        },
        node: vec![raw_node("b1", Role::Broker), raw_node("c1", Role::Controller)],
        ..Raw::default()
    }
}

fn refused(change: impl FnOnce(&mut Raw)) -> String {
    let mut raw = raw();
    change(&mut raw);
    Config::new(&raw, None).unwrap_err().to_string()
}

#[test]
fn defaults_are_those_of_the_documents() {
    let config = Config::new(&raw(), Some(Path::new("/home/me"))).unwrap();
    assert_eq!(config.storage.cold, Path::new("/home/me/cold"));
    assert_eq!(config.retention.cluster.days, 30);
    assert_eq!(config.settings.warn_free_percent, 20);
    assert_eq!(config.settings.stop_timeout.as_secs(), 360);
    assert_eq!(config.settings.level, 1);
    let node = &config.cluster.start_order()[0];
    assert_eq!((node.name.as_str(), node.container.as_str()), ("c1", "c1"));
    assert_eq!(node.data, ["/data/kafka"]);
    let Access::Ssh(ssh) = &config.access[&node.name] else {
        panic!("ssh is the default")
    };
    assert_eq!((ssh.user.as_str(), ssh.port), ("root", 22));
    assert_eq!(ssh.known_hosts, Path::new("/home/me/.ssh/known_hosts"));
}

#[test]
fn a_service_is_named_as_for_systemctl_and_has_neither_a_container_nor_an_engine() {
    let mut mixed = raw();
    mixed.defaults.container.image = Some("apache/kafka".to_owned());
    mixed.node[1].service = Some("kafka@1".to_owned());
    let config = Config::new(&mixed, None).unwrap();
    let node = &config.cluster.start_order()[0];
    assert_eq!(
        (node.runner, node.container.as_str()),
        (Runner::Service, "kafka@1.service")
    );
    assert_eq!(Vec::from_iter(config.containers.keys().map(NodeName::as_str)), ["b1"]);
    for (name, unit, transport, why) in [
        ("kafka", Some("kafka.service"), None, "has no container"),
        ("kafka", None, Some(TransportKind::Docker), "cannot reach a service"),
        ("kafka.timer", None, None, "not the name of a systemd service"),
        ("", None, None, "not the name of a systemd service"),
        ("kafka*", None, None, "not the name of a systemd service"),
    ] {
        let text = refused(|raw| {
            let node = &mut raw.node[0];
            (node.service, node.unit) = (Some(name.to_owned()), unit.map(str::to_owned));
            node.transport = transport;
        });
        assert!(text.contains("node.b1.service") && text.contains(why), "{text}");
    }
}

#[test]
fn backups_have_no_mode_unless_said_and_no_node_is_frozen_for_longer_than_a_second() {
    let settings = |change: &dyn Fn(&mut Raw)| {
        let mut raw = raw();
        change(&mut raw);
        Config::new(&raw, None).unwrap().settings
    };
    let usual = settings(&|_| ());
    assert_eq!((usual.mode, usual.freeze_limit), (None, Duration::from_millis(500)));
    let instant = settings(&|raw| (raw.backup.mode, raw.limits.freeze_ms) = (Some(Mode::Instant), Some(1000)));
    assert_eq!(
        (instant.mode, instant.freeze_limit),
        (Some(Mode::Instant), Duration::from_secs(1))
    );
    for limit in [0, 49, 1001] {
        let text = refused(|raw| raw.limits.freeze_ms = Some(limit));
        assert!(
            text.contains("limits.freeze_ms") && text.contains("50 to 1000"),
            "{text}"
        );
    }
}

#[test]
fn errors_name_the_key_and_what_to_write() {
    let text = refused(|raw| raw.cluster.name = None);
    assert!(text.contains("cluster.name") && text.contains("[cluster]"), "{text}");
    for cold in [None, Some("".into())] {
        let text = refused(|raw| raw.storage.cold = cold);
        assert!(text.contains("storage.cold"), "{text}");
    }
    let text = refused(|raw| raw.node[0].host = None);
    assert!(text.contains("node.b1.host"), "{text}");
    let text = refused(|raw| raw.defaults.data = None);
    assert!(text.contains("node.b1.data") && text.contains("[defaults]"), "{text}");
    let text = refused(|raw| raw.archive.level = Some(99));
    assert!(
        text.contains("archive.level = 99") && text.contains("1 (fast)"),
        "{text}"
    );
}

#[test]
fn a_node_has_its_own_jump_host_or_that_of_all() {
    let mut raw = raw();
    raw.ssh.jump = Some("ops@bastion:2200".to_owned());
    raw.node[0].jump = Some("none".to_owned());
    let config = Config::new(&raw, None).unwrap();
    let jump = |name: &str| match &config.access[&name.parse().unwrap()] {
        Access::Ssh(ssh) => ssh.jump_text(),
        _ => panic!("not over SSH"),
    };
    assert_eq!((jump("b1"), jump("c1").as_deref()), (None, Some("ops@bastion:2200")));
    let text = refused(|raw| raw.ssh.jump = Some("a:b:c@".to_owned()));
    assert!(text.contains("node.b1.jump") && text.contains("[USER@]HOST"), "{text}");
}

#[test]
fn directories_must_be_absolute_and_apart() {
    for path in ["data", "/", "", "/data/../etc"] {
        let text = refused(|raw| raw.defaults.data = Some(OneOrMany::One(path.to_owned())));
        assert!(text.contains("node.b1.data"), "{path}: {text}");
    }
    let text = refused(|raw| raw.defaults.data = Some(OneOrMany::One("/data/config/kafka".to_owned())));
    assert!(text.contains("lies within"), "{text}");
    // Names that sort between a directory and its contents.
    let many = ["/kafka-2/data", "/kafka/data", "/kafka"];
    let text = refused(|raw| raw.defaults.data = Some(OneOrMany::Many(many.map(str::to_owned).into())));
    assert!(
        text.contains("\"/kafka/data\"") && text.contains("lies within"),
        "{text}"
    );
}

#[test]
fn nodes_go_one_at_a_time_unless_more_are_asked_for() {
    assert_eq!(Config::new(&raw(), None).unwrap().settings.overlap, Overlap::default());
    let mut raw = raw();
    raw.order.parallel = Some(3);
    raw.node[0].rack = Some("a".to_owned());
    let overlap = Config::new(&raw, None).unwrap().settings.overlap;
    let racks = overlap.racks.iter().map(|(node, rack)| format!("{node} in {rack}"));
    assert_eq!(
        (overlap.nodes, racks.collect::<Vec<_>>()),
        (3, vec!["b1 in a".to_owned()])
    );
    assert!(refused(|raw| raw.order.parallel = Some(0)).contains("order.parallel = 0"));
    assert!(refused(|raw| raw.node[0].rack = Some(" ".to_owned())).contains("node.b1.rack"));
}

#[test]
fn configuration_directories_have_names_and_main_holds_kafkas_properties() {
    let named = |dirs: &[(&str, &str)]| {
        let dirs = dirs.iter().map(|(name, path)| ((*name).to_owned(), (*path).to_owned()));
        Some(ConfigDirs::Named(dirs.collect()))
    };
    let mut raw = raw();
    raw.defaults.config = named(&[
        ("secrets", "/k/secrets/"),
        ("main", "/k/config"),
        ("plugins", "/k/plugins"),
    ]);
    let config = Config::new(&raw, None).unwrap();
    let node = &config.cluster.start_order()[0];
    assert_eq!(node.config.as_deref(), Some("/k/config"));
    assert_eq!(node.dirs(Dataset::Config), ["/k/config", "/k/plugins", "/k/secrets"]);
    let names = [None, Some("plugins".to_owned()), Some("secrets".to_owned())];
    assert_eq!(node.dir_names(Dataset::Config), names);
    for (dirs, told) in [
        (named(&[("main", "/k"), ("secrets", "/k/secrets")]), "lies within"),
        (named(&[("a", "/k/a"), ("b", "/data/kafka/b")]), "lies within"),
        (named(&[("../x", "/k")]), "not a name"),
        (named(&[("secrets", "secrets")]), "node.b1.config.secrets"),
    ] {
        let text = refused(|raw| raw.defaults.config = dirs);
        assert!(text.contains(told), "{text}");
    }
}

#[test]
fn half_a_client_certificate_is_refused() {
    let text = refused(|raw| raw.kafka.cert = Some("c.pem".into()));
    assert!(text.contains("kafka.key"), "{text}");
}

#[test]
fn zero_seconds_and_zero_days_are_refused() {
    assert!(refused(|raw| raw.kafka.ready_timeout_seconds = Some(0)).contains("kafka.ready_timeout_seconds"));
    assert!(refused(|raw| raw.storage.retention_days = Some(0)).contains("storage.retention_days"));
    assert!(refused(|raw| raw.limits.parallel_nodes = Some(0)).contains("limits.parallel_nodes"));
    assert!(refused(|raw| raw.limits.node_free_floor = Some("a lot".into())).contains("limits.node_free_floor"));
}
