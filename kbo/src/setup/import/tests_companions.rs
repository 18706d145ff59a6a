//! The older tool's nodes beside Kafka.

use super::tests::{destination, group, imported, main};
use super::*;

/// Name, container, readiness and directories of each companion, as kbo loads them.
fn companions(imported: &Imported) -> Vec<String> {
    let cluster = crate::setup::config::parse(&imported.toml).unwrap().cluster;
    assert_eq!(cluster.start_order().len(), 1, "{}", imported.toml);
    let all = cluster.companions().iter();
    all.map(|one| format!("{} {} {:?} {}", one.name, one.container, one.ready, one.data.join(",")))
        .collect()
}

#[test]
fn schema_registry_connect_and_ksqldb_become_companions_with_the_folders_that_they_mount() {
    let hosts = "[combined]\nk ansible_host=10.0.0.1 ansible_port=2222\n[ksql]\nq ansible_host=10.0.0.1\n\
                 [connect]\nc hostname=worker\n[schema]\ns\n[connect_ui]\nu\n";
    let variables = "node_data_path: /d\nnode_plugins_path: /p\nport_connect_rest_int: 8083\nkafka_services:\n\
                     - {role: connect, volumes: ['{{ node_plugins_path }}:/plugins']}\n";
    let imported = imported(&[
        main("hosts", hosts),
        group("all", variables),
        main("config.ini", "[ssh]\nSSH_USER=ops\n"),
    ]);
    // On its host, the folder of `q` is Kafka's.
    assert_eq!(
        companions(&imported),
        ["s s Health /d", "c worker Port(8083) /p", "q q Health "]
    );
    assert!(destination(&imported, "node_data_path").contains("but not for q: /d overlaps"));
    assert!(imported.toml.contains("[ssh]\nuser = \"ops\"\n\n"), "{}", imported.toml);
}

#[test]
fn config_ini_tells_companions_by_name_and_keeps_their_start_order() {
    let text = "[nodes]\nkafka-1=a\nschema-1=b\nconnect-1=c\n[order]\nstartup=kafka-1,connect-1,schema-1\n";
    let found = imported(&[main("config.ini", text)]);
    assert_eq!(
        companions(&found),
        ["connect-1 connect-1 Health ", "schema-1 schema-1 Health "]
    );
    assert_eq!(destination(&found, "startup"), "the order of [[node]]");
    assert!(companions(&imported(&[main("config.ini", "[nodes]\nconnected-cars-1=a\n")])).is_empty());
}

#[test]
fn a_second_service_on_a_host_is_named() {
    let hosts = "[combined]\nk\n[connect]\nk\ns\n[schema]\ns\n[ksql]\nq\n";
    let imported = imported(&[main("hosts", hosts)]);
    let lacking = imported
        .assumed
        .iter()
        .filter(|one| one.why.contains("add a [[companion]]"));
    assert_eq!(lacking.count(), 2, "{:?}", imported.assumed);
}
