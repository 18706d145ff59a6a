//! The entries of the menu, as data: each has a command of kbo, the questions for its arguments, and the kind of
//! confirmation.

use super::groups::Group;

/// An entry of the menu.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    /// The group that lists it.
    pub(super) group: Group,
    pub(super) title: &'static str,
    /// What it does, in a few words. Shown beside the title.
    pub(super) about: &'static str,
    /// The command and its fixed arguments.
    pub(super) words: &'static [&'static str],
    /// Questions in order. Each answer adds arguments.
    pub(super) asks: &'static [Ask],
    /// What the operator has to confirm before it runs.
    pub(super) consent: Consent,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ask {
    /// One of the cluster's backups.
    Backup(Which),
    /// Which datasets of the chosen backup, if it has both.
    Part,
    /// All nodes, or some.
    Nodes,
    /// All nodes and companions, or some.
    Members,
    /// A line of text.
    Text(Text),
    /// One of several options: its label, and the arguments it stands for.
    Choice(&'static str, &'static [(&'static str, &'static [&'static str])]),
}

/// The backups offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Which {
    /// All.
    Any,
    /// Pinned backups only.
    Pinned,
}

/// A question for a line of text.
#[derive(Debug, Clone, Copy)]
pub(super) struct Text {
    pub(super) label: &'static str,
    /// The option that takes the text; `None` for a positional argument.
    pub(super) option: Option<&'static str>,
    /// The initial text. `{backup}` is replaced by the chosen backup.
    pub(super) initial: &'static str,
    /// Whether the text may be empty. Then no argument is added.
    pub(super) may_be_empty: bool,
    /// Whether each word becomes a value of its own.
    pub(super) many: bool,
}

/// What the operator has to confirm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    /// Nothing: the command only reads, or writes without replacing anything.
    Free,
    /// The command line, since the command has no plan.
    Question,
    /// The plan that `--dry-run` shows.
    Plan,
    /// Nothing in the menu: the command shows its plan and asks. It asks again if the nodes change in the meantime.
    AsksItself,
    /// The plan. If preflight refuses it, the command may still run and asks for its own confirmation.
    PlanOrItself,
}

const fn entry(
    group: Group,
    title: &'static str,
    about: &'static str,
    words: &'static [&'static str],
    asks: &'static [Ask],
    consent: Consent,
) -> Entry {
    Entry {
        group,
        title,
        about,
        words,
        asks,
        consent,
    }
}

const ANY: Ask = Ask::Backup(Which::Any);

const fn file(label: &'static str, initial: &'static str) -> Ask {
    Ask::Text(Text {
        label,
        option: None,
        initial,
        may_be_empty: false,
        many: false,
    })
}

const fn option(label: &'static str, option: &'static str, initial: &'static str, may_be_empty: bool) -> Ask {
    Ask::Text(Text {
        label,
        option: Some(option),
        initial,
        may_be_empty,
        many: false,
    })
}

const HOSTS: Ask = Ask::Text(Text {
    label: "Hosts ([USER@]HOST[:PORT], separated by spaces)",
    option: Some("--host"),
    initial: "",
    may_be_empty: false,
    many: true,
});

const TOPICS: Ask = Ask::Text(Text {
    label: "Topics (separated by spaces)",
    option: Some("--topic"),
    initial: "",
    may_be_empty: false,
    many: true,
});

const AFTERWARDS: Ask = Ask::Choice(
    "Restart afterwards?",
    &[
        ("As set in kbo.toml", &[]),
        ("A rolling restart", &["--restart", "rolling"]),
        ("A restart of the cluster", &["--restart", "cluster"]),
        ("No restart", &["--restart", "none"]),
    ],
);

/// All entries, in display order.
#[rustfmt::skip]
pub(super) const ENTRIES: &[Entry] = &[
    entry(Group::Backup, "Back up everything", "configuration and data; usually the nodes freeze for some milliseconds", &["backup"], &[], Consent::Plan),
    entry(Group::Backup, "Back up the data", "without the configuration", &["backup", "--only", "data"], &[], Consent::Plan),
    entry(Group::Backup, "Back up with a restart", "everything; producers without acks=all can lose records", &["backup", "--cold"], &[], Consent::Plan),
    entry(Group::Backup, "Back up the configuration", "nothing is stopped", &["backup", "--only", "config"], &[], Consent::Free),
    entry(Group::Backup, "List", "every backup in the store", &["list"], &[], Consent::Free),
    entry(Group::Backup, "Show", "nodes and archives of one backup", &["show"], &[ANY], Consent::Free),
    entry(Group::Backup, "Topics", "what a backup holds: topics and consumer groups", &["topics", "--groups"], &[ANY], Consent::Free),
    entry(Group::Backup, "Records", "of a topic in a backup", &["cat"],
        &[ANY, file("Topic", ""), option("How many records?", "--max", "100", true)], Consent::Free),
    entry(Group::Backup, "Compare", "a backup with the cluster, or with the last one", &["diff"], &[ANY, Ask::Choice("With what?", &[
        ("The cluster as it is now", &["live"]),
        ("The last good backup", &["latest"]),
    ])], Consent::Free),
    entry(Group::Backup, "Verify", "every file of one backup against its manifest", &["verify"], &[ANY], Consent::Free),
    entry(Group::Backup, "Verify all", "every backup of the cluster", &["verify", "--all"], &[], Consent::Free),
    entry(Group::Backup, "Rehearse", "start a backup in throwaway containers, and read it", &["drill"], &[ANY], Consent::Question),
    entry(Group::Backup, "Pin", "keep a backup until it is unpinned", &["pin"],
        &[ANY, option("Why is it pinned? (optional)", "--reason", "", true)], Consent::Question),
    entry(Group::Backup, "Unpin", "unpin a backup so that it can expire", &["unpin"], &[Ask::Backup(Which::Pinned)], Consent::Question),
    entry(Group::Backup, "Rotate", "delete expired backups", &["rotate"], &[], Consent::Plan),
    entry(Group::Backup, "Adopt a cluster id", "after the cluster was reformatted", &["adopt"],
        &[file("New cluster id, as `kbo check` reports it", "")], Consent::Question),
    entry(Group::Backup, "Export", "write a backup to a single file", &["export"], &[ANY, file("File to write", "{backup}.tar")], Consent::Free),
    entry(Group::Backup, "Import", "add an exported backup to the store", &["import"],
        &[file("File to read", ""), Ask::Choice("Pin it?", &[("Only if it would expire at once", &[]), ("Yes", &["--pin"])])], Consent::Free),
    entry(Group::Backup, "Copy to the repository", "every backup of the store that is not there yet", &["copy", "--all", "--to", "repository"], &[], Consent::Question),
    entry(Group::Backup, "Copy to the second repository", "every backup that is not there yet", &["copy", "--all"], &[], Consent::Question),
    entry(Group::Backup, "Check the repository", "everything that the backups need is there", &["repository", "check"], &[], Consent::Free),
    entry(Group::Backup, "Replay a topic", "its records into the running cluster", &["replay"],
        &[ANY, option("Topic", "--topic", "", false), option("Into which topic? (optional)", "--to", "", true)], Consent::Question),

    entry(Group::Restore, "Restore a backup", "staged, verified, then swapped in", &["restore"], &[ANY, Ask::Part], Consent::AsksItself),
    entry(Group::Restore, "Restore topics", "only these go back; their brokers restart", &["restore"], &[ANY, TOPICS, Ask::Choice("With the offsets of consumer groups?", &[
        ("Yes, as in the backup", &["--groups"]),
        ("Only where today's do not fit", &[]),
    ])], Consent::AsksItself),

    entry(Group::Restore, "Reset", "the data go back to a named backup", &["reset"], &[Ask::Backup(Which::Pinned)], Consent::Plan),
    entry(Group::Restore, "Branch", "start a private Kafka that serves a backup", &["branch"], &[ANY], Consent::Question),
    entry(Group::Restore, "Branches", "those that run, and when they expire", &["branches"], &[], Consent::Free),
    entry(Group::Restore, "Image", "a container image that serves a backup", &["image"], &[ANY, option("Name of the image", "--tag", "", false)], Consent::Question),
    entry(Group::Restore, "Capture", "topics of any Kafka, as a seed file", &["capture"],
        &[option("Broker", "--bootstrap", "localhost:9092", false), file("File to write", "seed.tar")], Consent::Free),
    entry(Group::Containers, "Status", "every node, and the last backup", &["status"], &[], Consent::Free),
    entry(Group::Containers, "Start", "in start order, each ready before the next", &["start"], &[Ask::Members], Consent::Plan),
    entry(Group::Containers, "Stop", "in stop order", &["stop"], &[Ask::Members], Consent::Plan),
    entry(Group::Containers, "Restart", "stop, then start", &["restart"], &[Ask::Members], Consent::Plan),
    entry(Group::Containers, "Rolling restart", "one node at a time; the cluster keeps serving", &["restart", "--rolling"], &[Ask::Nodes], Consent::Plan),
    entry(Group::Containers, "Run", "create and start what is missing", &["run"], &[Ask::Nodes], Consent::Plan),
    entry(Group::Containers, "Recreate", "replace containers that differ from their definition", &["run", "--recreate"], &[Ask::Nodes], Consent::Plan),
    entry(Group::Containers, "Run as in a backup", "create the containers recorded in a backup", &["run", "--from"], &[ANY, Ask::Nodes], Consent::Plan),
    entry(Group::Containers, "Remove", "stop and remove containers; data is kept", &["remove"], &[Ask::Nodes], Consent::Plan),
    entry(Group::Containers, "Format", "the log dirs of a new cluster", &["format"], &[Ask::Nodes], Consent::PlanOrItself),

    entry(Group::Certificates, "Make", "keystores and truststores from PEM files", &["certs", "make"], &[], Consent::Free),
    entry(Group::Certificates, "Check", "chain, key, names, expiry", &["certs", "check"], &[], Consent::Free),
    entry(Group::Certificates, "Deploy", "copy the stores to the nodes", &["certs", "deploy"], &[Ask::Nodes, AFTERWARDS], Consent::Plan),
    entry(Group::Certificates, "Roll back", "return to the previous stores", &["certs", "deploy", "--rollback"],
        &[Ask::Nodes, AFTERWARDS], Consent::Plan),

    entry(Group::Cluster, "Status", "every node, and the last backup", &["status"], &[], Consent::Free),
    entry(Group::Cluster, "Check", "everything that a backup needs; changes nothing", &["check"], &[], Consent::Free),
    entry(Group::Cluster, "Report", "what is protected, as a page to hand on", &["report"],
        &[option("File to write (empty for a summary here)", "--html", "kbo-report.html", true)], Consent::Free),
    entry(Group::Cluster, "Recover", "clean up after an interrupted run", &["recover"], &[], Consent::Question),
    entry(Group::Cluster, "Go back", "to the data that the last restore replaced, if still kept", &["previous", "restore"], &[], Consent::AsksItself),
    entry(Group::Cluster, "Release", "end the retention holds that are past their end date", &["release"], &[], Consent::Plan),
    entry(Group::Cluster, "Discard", "delete the data that a restore replaced", &["previous", "discard"], &[], Consent::AsksItself),

    entry(Group::SetUp, "Write kbo.toml", "from what runs on the nodes", &["init"], &[], Consent::Free),
    entry(Group::SetUp, "Write kbo.toml of one engine", "from the containers of this machine", &["init", "--docker"], &[], Consent::Free),
    entry(Group::SetUp, "Import config.ini", "of the older tool, or an Ansible inventory", &["import-config"],
        &[file("File to read", "config.ini"), option("File to write", "--out", "kbo.toml", false)], Consent::Free),
    entry(Group::SetUp, "SSH keys", "confirm host keys, install this machine's key on the nodes", &["ssh-setup"], &[], Consent::Free),
    entry(Group::SetUp, "SSH keys of new hosts", "the same without a kbo.toml", &["ssh-setup"], &[HOSTS], Consent::Free),
    entry(Group::SetUp, "Rights in Kubernetes", "the Role that kbo needs", &["role"], &[], Consent::Free),
    entry(Group::SetUp, "Schedules", "next runs and last results", &["schedule", "show"], &[], Consent::Free),
    entry(Group::SetUp, "Schedule backups", "daily, at a fixed time", &["schedule", "install"],
        &[Ask::Choice("What is backed up?", &[
            ("Everything, without a restart", &["--kind", "cluster"]),
            ("Everything: the cluster restarts", &["--kind", "cluster", "--cold"]),
            ("The data, without a restart", &["--kind", "data"]),
            ("The configuration: nothing is stopped", &["--kind", "config"]),
        ]), option("At what time? (HH:MM)", "--at", "03:00", false)], Consent::Plan),
    entry(Group::SetUp, "Schedule instant backups", "again and again by day, without a restart",
        &["schedule", "install", "--kind", "cluster", "--instant", "--name", "instant"],
        &[option("How often? (cron)", "--cron", "*/15 * * * *", false)], Consent::Plan),
    entry(Group::SetUp, "Schedule rehearsals", "start the last backup in throwaway containers", &["schedule", "install", "--kind", "drill"],
        &[option("How often? (cron)", "--cron", "0 5 * * sun", false)], Consent::Plan),
    entry(Group::SetUp, "Remove a schedule", "its backups are kept", &["schedule", "remove"], &[file("Its name", "cluster")], Consent::Plan),
    entry(Group::SetUp, "Shell completions", "how to install them", &["completions", "--help"], &[], Consent::Free),
    entry(Group::SetUp, "All commands", "including those not in this menu", &["help"], &[], Consent::Free),
];
