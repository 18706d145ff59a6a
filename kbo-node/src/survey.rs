//! Finds the Kafkas of this machine that run in no container, and the systemd units that have started them.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kbo_core::ports::node::NodeError;
use kbo_core::secret::REDACTED;
use kbo_core::text::quoted;
use kbo_kafka::settings::launch::{Launch, Process, Starts};
use kbo_kafka::settings::properties::parse_properties;
use kbo_kafka::settings::surroundings::EngineFiles;
use kbo_transport::engine_api::containers::environment;
use kbo_transport::engine_api::mounted::overlap;
use kbo_transport::survey::judge::{InspectedContainer, InspectedMount};
use kbo_transport::survey::{
    Answer, Ignored, NoNode, Place, Survey, Surveyed, SurveyedService, VERSION, judge, mounts, of_engine,
};
use kbo_transport::systemd::systemctl::Systemctl;

use crate::local::runner::processes::{Member, Processes};
use crate::local::runner::service::{Account, Status, jaas_file, server as as_started, text};

/// Directories that hold far more than Kafka's configuration.
const TOO_WIDE: [&str; 10] = [
    "/",
    "/etc",
    "/opt",
    "/srv",
    "/home",
    "/tmp",
    "/run",
    "/var/lib",
    "/var/tmp",
    "/usr/local",
];

/// Directories whose files belong to the machine's packages.
const OF_THE_SYSTEM: [&str; 7] = [
    "/etc/ssl/certs",
    "/etc/ssl/private",
    "/etc/pki/tls",
    "/etc/pki/ca-trust",
    "/etc/pki/java",
    "/usr/lib",
    "/usr/share",
];

/// Adds them to the survey of the machine's engine. Returns whether there are any.
async fn add(survey: &mut Survey) -> bool {
    let servers = Processes::outside_containers().servers().collect::<Vec<_>>();
    let mut nodes = vec![];
    for (kafka, server) in &servers {
        match node(*kafka, server).await {
            Ok(node) => nodes.push(node),
            Err((name, why)) => survey.ignored.push(why.of(name, "Kafka outside containers".to_owned())),
        }
    }
    judge::keep_apart(&mut nodes);
    share(&mut nodes);
    survey.nodes.extend(nodes);
    !servers.is_empty()
}

/// The error has the name of the process or its unit, and why it is no node.
async fn node(kafka: Member, server: &Process) -> Result<Surveyed, (String, NoNode)> {
    let owner = kafka
        .path("")
        .metadata()
        .map_or((0, 0), |meta| (meta.uid(), meta.gid()));
    let account = Account::of(&owner.0.to_string(), "").await.unwrap_or_default();
    let Some((unit, status, systemctl)) = unit(kafka, owner, &account).await else {
        return Err((format!("process {kafka}"), unit_to_copy(kafka, server, &account).into()));
    };
    let process = status.process(&account.home, systemctl.user.is_some());
    let server = as_started(Some(server), &process, &status.environment());
    let seen = InspectedContainer {
        name: unit.clone(),
        is_running: true,
        process: server,
        environment: [environment(kafka.environment(), None), status.environment()].concat(),
        mounts: vec![InspectedMount {
            target: "/".to_owned(),
            source: "/".to_owned(),
        }],
        is_machine: true,
        ..InspectedContainer::default()
    };
    let mut node = judge::node(&seen, &EngineFiles::default()).map_err(|why| (unit.clone(), why))?;
    let dirs = node.data.iter().map(|dir| &dir.in_container);
    let holds = |dir: &&String| {
        kbo_kafka::files::lock::holder(Path::new(dir)).is_some_and(|pid| pid.to_string() == kafka.to_string())
    };
    let held = dirs.clone().find(holds).cloned();
    let is_private = |dir: &&String| kafka.reach(dir).is_some_and(|own| own.exists()) && !Path::new(dir).exists();
    if let Some(dir) = dirs.clone().find(is_private) {
        let why =
            format!("its log dir {dir} exists only for that unit (PrivateTmp= or RootDirectory=); move it in log.dirs");
        return Err((unit, why.into()));
    }
    let meta = |dir: &String| {
        Some((
            dir.clone(),
            kbo_kafka::files::meta_properties::parse(&text(&format!("{dir}/meta.properties"))?),
        ))
    };
    let metas: Vec<_> = dirs.filter_map(meta).collect();
    judge::identify(&mut node, &metas);
    node.evidence = match held {
        Some(dir) => format!("process {kafka} of {unit} holds the lock on {dir}"),
        None => format!("process {kafka} of {unit} is Kafka's server"),
    };
    choose_config(&mut node, &account.home, jaas_file(&seen.environment));
    node.service = Some(SurveyedService {
        user: if account.name.is_empty() {
            format!("uid {}", owner.0)
        } else {
            account.name
        },
        is_user_unit: systemctl.user.is_some(),
    });
    Ok(node)
}

/// The service in whose cgroup Kafka is, if it is there to run Kafka. One that was started by hand may be in that of sshd or cron.
async fn unit(kafka: Member, owner: (u32, u32), account: &Account) -> Option<(String, Status, Systemctl)> {
    let cgroup = kafka.cgroup();
    let is_manager = |name: &str| name.starts_with("user@");
    let unit = cgroup
        .rsplit('/')
        .find(|name| name.ends_with(".service") && !is_manager(name))?;
    let systemctl = Systemctl {
        user: cgroup.split('/').any(is_manager).then_some(owner),
    };
    let status = Status::of(systemctl, unit).await.ok()?;
    let process = status.process(&account.home, systemctl.user.is_some());
    let main = Processes::of(status.get("ControlGroup")).with_pid(status.get("MainPID"));
    let is_for_kafka = Launch::of(&process, &status.environment(), &text).starts == Starts::Server
        || main.is_some_and(|main| kafka.is_script_of(main));
    let is_for_anything = ["rc-local.service", "cloud-final.service"].contains(&unit);
    (is_for_kafka && !is_for_anything).then(|| (unit.to_owned(), status, systemctl))
}

/// Why a Kafka under no unit is left out, and the unit that would start it in the same way.
fn unit_to_copy(kafka: Member, server: &Process, account: &Account) -> String {
    let launch = Launch::of(server, &[], &|_| None);
    let is_alone = Processes::outside_containers().servers().count() == 1;
    let words = kafka.words("cmdline");
    let jars = words.iter().flat_map(|word| word.split(':'));
    let mut scripts = jars.filter_map(|jar| {
        let script = |(home, _): (&str, &str), name: &str| Path::new(&format!("{home}/bin/{name}")).to_owned();
        let apache = jar
            .split_once("/libs/")
            .map(|home| script(home, "kafka-server-start.sh"));
        let script = apache.or_else(|| Some(script(jar.split_once("/share/java/")?, "kafka-server-start")))?;
        let folder = Path::new(&launch.working_dir)
            .join(script.parent()?)
            .canonicalize()
            .ok()?;
        Some(folder.join(script.file_name()?)).filter(|script| script.exists())
    });
    let script = scripts
        .next()
        .unwrap_or_else(|| "/opt/kafka/bin/kafka-server-start.sh".into());
    let mut record = kbo_core::container::ServiceRecord {
        command: launch.server().command,
        env: kafka.environment(),
        ..Default::default()
    };
    record.env.retain(|entry| {
        ["KAFKA_OPTS=", "KAFKA_HEAP_OPTS=", "JAVA_HOME=", "LOG_DIR="]
            .iter()
            .any(|name| entry.starts_with(name))
    });
    record.env.reverse();
    let definition = record.definition();
    let shown = |key: &str| -> Vec<String> {
        let words = definition["Config"][key].as_array().into_iter().flatten();
        let is_plain = |word: &str| quoted(word) == word;
        let shown = |word: &serde_json::Value| match word.as_str() {
            Some(plain) if is_plain(plain) => plain.to_owned(),
            _ => word.to_string(),
        };
        words.map(|word| shown(word).replace('%', "%%")).collect()
    };
    let mut seen = std::collections::BTreeSet::new();
    let mut variables = shown("Env");
    variables.retain(|entry| seen.insert(entry.trim_start_matches('"').split('=').next().map(str::to_owned)));
    let variables: String = variables.iter().map(|entry| format!("Environment={entry}\n")).collect();
    let working_dir = Some(launch.working_dir.as_str())
        .filter(|dir| !dir.is_empty())
        .unwrap_or("/");
    let is_taken = Path::new("/etc/systemd/system/kafka.service").exists() || !is_alone;
    let unit = if is_taken {
        format!("kafka-{kafka}")
    } else {
        "kafka".to_owned()
    };
    let secrets = match definition.to_string().contains(REDACTED) {
        true => format!(" with your own values in place of {REDACTED}"),
        false => String::new(),
    };
    format!(
        "Kafka under no systemd unit of its own, which kbo could not start again. Save this as /etc/systemd/system/{unit}.service{secrets}, \
         end it with `kill {kafka}`, and when it has ended run `systemctl enable --now {unit}.service`:\n\
         [Unit]\nDescription=Kafka\nAfter=network-online.target\n\n\
         [Service]\nUser={}\nWorkingDirectory={working_dir}\n{variables}ExecStart={} {}\n\
         SuccessExitStatus=143\nTimeoutStopSec=420\nLimitNOFILE=100000\nRestart=on-failure\n\n\
         [Install]\nWantedBy=multi-user.target",
        account.name,
        script.display(),
        shown("Cmd").get(1..).unwrap_or_default().join(" "),
    )
}

/// Keeps the directory of the properties unless a restore of it would take other things back, and adds those of the keystores
/// and the JAAS file. Preflight names the keystores that are left out.
fn choose_config(node: &mut Surveyed, home: &str, jaas: Option<String>) {
    let is_wide = |dir: &str| TOO_WIDE.contains(&dir) || dir == home || Path::new(dir).join("libs").is_dir();
    let (Some(dir), Some(name)) = (node.config.clone(), node.properties.clone()) else {
        return;
    };
    let dir = dir.in_container;
    if is_wide(&dir) {
        node.config = None;
        node.warnings.push(format!(
            "its {name} is in {dir}, among other things: `config` is not set for this node, and backups will not contain that file; \
             to back it up, move it into a separate directory"
        ));
    }
    let properties = parse_properties(&text(&format!("{dir}/{name}")).unwrap_or_default());
    let stores = properties.iter().filter(|(key, _)| key.ends_with("store.location"));
    let mut others = BTreeMap::new();
    for folder in stores
        .map(|(_, path)| path)
        .chain(&jaas)
        .filter_map(|path| Path::new(path.trim()).parent()?.to_str())
    {
        let mut taken = node.config.iter().chain(&node.data).chain(others.values());
        let is_of_system = OF_THE_SYSTEM.iter().any(|own| overlap(own, folder));
        let is_free = !taken.any(|dir: &Place| overlap(&dir.in_container, folder));
        if folder.starts_with('/') && Path::new(folder).is_dir() && !is_wide(folder) && !is_of_system && is_free {
            let place = Place {
                in_container: folder.to_owned(),
                on_node: Some(folder.to_owned()),
            };
            others.insert(mounts::name(folder), place);
        }
    }
    node.other_config = others;
}

/// A directory that services share goes to one of them, since two would work on it at the same time. The outermost has all files.
fn share(nodes: &mut [Surveyed]) {
    nodes.sort_by_key(|node| (node.config.as_ref().map(|dir| dir.in_container.len()), node.node_id));
    let mut taken: Vec<String> = vec![];
    for node in nodes {
        let is_free = |dir: &Place| taken.iter().all(|other| !overlap(other, &dir.in_container));
        if let Some(dir) = node.config.take_if(|dir| !is_free(dir)) {
            node.warnings.push(format!(
                "its properties are backed up with another node that has {}; `restore --onto` needs them in a directory of their own",
                dir.in_container
            ));
        }
        node.other_config.retain(|_, dir| is_free(dir));
        let own = node.config.iter().chain(node.other_config.values());
        taken.extend(own.map(|dir| dir.in_container.clone()));
    }
}

/// Surveys a local engine and the services of this machine, and returns the line to print.
pub async fn answer(host: &str) -> String {
    let surveying = async {
        let mut survey = of_engine(host).await?;
        // The centre cannot ask this engine later.
        for service in survey.services.iter_mut().filter(|service| !service.is_node) {
            service.examine_mounts(host).await?;
        }
        Ok(survey)
    };
    let (mut survey, mut failure): (Survey, Option<NodeError>) = match surveying.await {
        Ok(survey) => (survey, None),
        Err(error) => (Survey::default(), Some(error)),
    };
    let has_socket = std::path::Path::new(host.trim_start_matches("unix://")).exists();
    let has_kafka = add(&mut survey).await;
    if let Some(error) = failure.take_if(|_| has_kafka).filter(|_| has_socket) {
        survey.ignored.push(Ignored {
            broker: None,
            container: "all containers".to_owned(),
            image: host.to_owned(),
            why: error.message,
        });
    }
    let failure = failure.map(|mut error| {
        error.message += "; and no Kafka runs there without a container";
        error
    });
    let answer = Answer {
        kbo_survey: VERSION,
        result: failure.map_or(Ok(survey), Err),
    };
    serde_json::to_string(&answer).unwrap_or_default()
}
