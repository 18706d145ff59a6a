//! A draft of kbo.toml, as found by `kbo init` or read by `kbo import-config`, and how it is written to a file with
//! comments.
//!
//! Settings that all nodes share go to `[defaults]` and `[ssh]`, the others to the node.

use std::collections::BTreeMap;
use std::fmt::Write;

use kbo_core::config::Namespace;
use kbo_core::inventory::Role;

/// A value with an optional comment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) struct Commented<T> {
    /// What is written to kbo.toml.
    pub value: T,
    /// The comment at the end of the line.
    pub remark: Option<String>,
}

impl<T> Commented<T> {
    /// A value without a comment.
    pub(crate) fn plain(value: T) -> Self {
        Self { value, remark: None }
    }

    /// A value with a comment.
    pub(crate) fn with(value: T, remark: impl Into<String>) -> Self {
        Self {
            value,
            remark: Some(remark.into()),
        }
    }
}

/// A key with its value in TOML syntax.
pub(crate) type Line = (String, Commented<String>);

impl<T> From<T> for Commented<T> {
    fn from(value: T) -> Self {
        Self::plain(value)
    }
}

/// How a node is reached over SSH.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DraftAccess {
    /// The SSH login name; `None` if the draft names none.
    pub user: Option<String>,
    /// Port, if it is not 22.
    pub port: Option<u16>,
    /// Path of the private key; `None` if the draft names none.
    pub key: Option<String>,
    /// Jump hosts in the syntax of `ssh -J`; `None` if the draft names none.
    pub jump: Option<String>,
    /// Whether the agent runs with sudo.
    pub r#become: Option<bool>,
}

/// One `[[node]]` of the draft.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) struct DraftNode {
    /// `name` of the `[[node]]`.
    pub name: String,
    /// `role` of the `[[node]]`.
    pub role: Commented<Role>,
    /// Host name or address; `None` for a node reached through a container engine.
    pub host: Option<String>,
    /// Name of its container, if it differs from the node's.
    pub container: Option<String>,
    /// Its unit, if it is a service.
    pub service: Option<Commented<String>>,
    /// Its pod, if it is one. `container` is then the one in that pod.
    pub pod: Option<String>,
    /// Its configuration directory.
    pub config: Option<Commented<String>>,
    /// Further configuration directories by name.
    pub other_config: BTreeMap<String, String>,
    /// Its log dirs.
    pub data: Commented<Vec<String>>,
    /// `node.id`
    pub node_id: Option<i32>,
    /// How it is reached.
    pub access: DraftAccess,
}

impl DraftNode {
    /// A node with these log dirs and nothing else.
    pub(crate) fn new(
        name: impl Into<String>,
        role: impl Into<Commented<Role>>,
        data: impl Into<Commented<Vec<String>>>,
    ) -> Self {
        Self {
            name: name.into(),
            role: role.into(),
            host: None,
            container: None,
            service: None,
            pod: None,
            config: None,
            other_config: BTreeMap::new(),
            data: data.into(),
            node_id: None,
            access: DraftAccess::default(),
        }
    }

    /// Its configuration directories in TOML syntax: a string if there is one, else a table of names.
    fn config_value(&self) -> Option<Commented<String>> {
        if self.other_config.is_empty() {
            let config = self.config.clone()?;
            return Some(Commented {
                value: quoted(&config.value),
                remark: config.remark,
            });
        }
        let main = self.config.iter().map(|config| ("main", &config.value));
        let others = self.other_config.iter().map(|(name, path)| (name.as_str(), path));
        let named: Vec<String> = (main.chain(others))
            .map(|(name, path)| format!("{name} = {}", quoted(path)))
            .collect();
        Some(Commented {
            value: format!("{{ {} }}", named.join(", ")),
            remark: self.config.as_ref().and_then(|config| config.remark.clone()),
        })
    }
}

/// One `[[companion]]` of the draft.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DraftCompanion {
    pub(crate) name: String,
    pub(crate) host: Option<String>,
    pub(crate) container: Option<String>,
    pub(crate) data: Vec<String>,
    pub(crate) ready_port: Option<u16>,
    pub(crate) stop_timeout_seconds: Option<u32>,
    pub(crate) access: DraftAccess,
}

/// The whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) struct Draft {
    /// Comments at the top of the file.
    pub head: Vec<String>,
    /// `cluster.name`
    pub name: Commented<String>,
    /// `cluster.id`
    pub id: Option<Commented<String>>,
    /// `storage.cold`
    pub cold: Commented<String>,
    /// `storage.warn_free_percent`
    pub warn_free_percent: Option<u8>,
    /// Entries of `[retention]`: name of the subtable ("" for `[retention]` itself) and number of days.
    pub retention: Vec<(String, u32)>,
    /// Whether `ssh.client` is `openssh`.
    pub(crate) uses_openssh: bool,
    /// `ssh.known_hosts`
    pub known_hosts: Option<String>,
    /// `log.file`
    pub log_file: Option<String>,
    /// `engine.socket`
    pub(crate) engine_socket: Option<String>,
    /// Set if the nodes are containers of one engine. The inner value is the engine's address, unless it is the
    /// default.
    pub docker: Option<Option<String>>,
    /// Set if the nodes are pods.
    pub kubernetes: Option<Namespace>,
    /// Container tables such as `defaults.container` or `defaults.broker.container`, with their lines.
    pub containers: Vec<(String, Vec<Line>)>,
    /// The nodes in start order.
    pub nodes: Vec<DraftNode>,
    /// The companions in start order.
    pub(crate) companions: Vec<DraftCompanion>,
}

/// Sorts nodes into start order: controllers, combined nodes, brokers.
pub(crate) fn start_rank(role: Role) -> impl Ord {
    (role.is_broker(), !role.is_controller())
}

/// A text as a TOML string.
pub(crate) fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            c if c.is_control() => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// A TOML string for a single text, a TOML array for several.
pub(crate) fn one_or_many(texts: &[String]) -> String {
    match texts {
        [one] => quoted(one),
        many => list(many),
    }
}

/// A TOML array of strings.
pub(crate) fn list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| self::quoted(text)).collect();
    format!("[{}]", quoted.join(", "))
}

impl Draft {
    /// A file with a cluster's name, the root directory of its store, and its nodes.
    pub(crate) fn new(
        name: impl Into<Commented<String>>,
        cold: impl Into<Commented<String>>,
        nodes: Vec<DraftNode>,
    ) -> Self {
        Self {
            head: vec![],
            name: name.into(),
            id: None,
            cold: cold.into(),
            warn_free_percent: None,
            retention: vec![],
            uses_openssh: false,
            known_hosts: None,
            log_file: None,
            engine_socket: None,
            docker: None,
            kubernetes: None,
            containers: vec![],
            nodes,
            companions: vec![],
        }
    }

    /// The file's text.
    pub(crate) fn to_toml(&self) -> String {
        let mut text = String::new();
        for line in &self.head {
            comment(&mut text, line);
        }
        let mut page = Page { text };
        page.table("cluster");
        page.line("name", &quoted(&self.name.value), self.name.remark.as_deref());
        if let Some(id) = &self.id {
            let remark = id.remark.as_deref().or(Some("checked against every node"));
            page.line("id", &quoted(&id.value), remark);
        }
        page.table("storage");
        let remark = self.cold.remark.as_deref().or(Some("backups, on this machine"));
        page.line("cold", &quoted(&self.cold.value), remark);
        if let Some(percent) = self.warn_free_percent {
            page.line("warn_free_percent", &percent.to_string(), None);
        }
        for (kind, days) in &self.retention {
            match kind.as_str() {
                "" => page.table("retention"),
                kind => page.table(&format!("retention.{kind}")),
            }
            page.line("days", &days.to_string(), Some("days to keep every backup"));
        }
        self.access(&mut page);
        if let Some(file) = &self.log_file {
            page.table("log");
            page.line("file", &quoted(file), None);
        }
        if let Some(socket) = &self.engine_socket {
            page.table("engine");
            page.line("socket", &quoted(socket), None);
        }
        self.defaults(&mut page);
        for (name, lines) in &self.containers {
            page.table(name);
            lines.iter().for_each(|(key, said)| page.said(key, said));
        }
        for node in &self.nodes {
            self.node(&mut page, node);
        }
        for companion in &self.companions {
            self.companion(&mut page, companion);
        }
        page.text
    }

    /// The value that all nodes share; `None` if they differ.
    fn common<T: PartialEq + Clone>(&self, of: impl Fn(&DraftNode) -> Option<T>) -> Option<T> {
        let first = self.nodes.first().and_then(&of)?;
        self.nodes
            .iter()
            .all(|node| of(node).as_ref() == Some(&first))
            .then_some(first)
    }

    /// The setting that all nodes and companions share, since `[ssh]` applies to both.
    fn shared<T: PartialEq + Clone>(&self, of: impl Fn(&DraftAccess) -> Option<T>) -> Option<T> {
        self.common(|node| of(&node.access)).filter(|value| {
            self.companions
                .iter()
                .all(|one| of(&one.access).as_ref() == Some(value))
        })
    }

    fn common_access(&self) -> DraftAccess {
        DraftAccess {
            user: self.shared(|access| access.user.clone()),
            port: self.shared(|access| access.port),
            key: self.shared(|access| access.key.clone()),
            jump: self.shared(|access| access.jump.clone()),
            r#become: self.shared(|access| access.r#become),
        }
    }

    fn access(&self, page: &mut Page) {
        if let Some(namespace) = &self.kubernetes {
            page.table("kubernetes");
            page.line("namespace", &quoted(&namespace.name), None);
            if let Some(context) = &namespace.context {
                page.line("context", &quoted(context), Some("of kubectl; leave it out in a pod"));
            }
            page.line(
                "service_account",
                &quoted(&namespace.service_account),
                Some("of the agents; see `kbo role`"),
            );
        }
        if let Some(host) = &self.docker {
            if let Some(host) = host {
                page.table("docker");
                page.line("host", &quoted(host), Some("the engine that runs the nodes"));
            }
            return;
        }
        let common = self.common_access();
        if common == DraftAccess::default() && self.known_hosts.is_none() && !self.uses_openssh {
            return;
        }
        page.table("ssh");
        if self.uses_openssh {
            page.line(
                "client",
                &quoted("openssh"),
                Some("the ssh of this machine; \"builtin\" needs none"),
            );
        }
        access_lines(page, &common, &DraftAccess::default());
        if let Some(file) = &self.known_hosts {
            page.line(
                "known_hosts",
                &quoted(file),
                Some("the only host keys that are trusted"),
            );
        }
    }

    fn defaults(&self, page: &mut Page) {
        let config = self.common_config();
        let data = self.common_data();
        if config.iter().flatten().next().is_none() && data.is_none() && self.docker.is_none() {
            return;
        }
        page.table("defaults");
        if self.docker.is_some() {
            page.line("transport", "\"docker\"", Some("paths are paths in the containers"));
        }
        let place = if self.docker.is_some() || self.kubernetes.is_some() {
            "in the container"
        } else {
            "on the node"
        };
        if let Some(config) = config.flatten() {
            let usual = format!("holds Kafka's properties file, {place}");
            let usual = (!config.value.starts_with('{')).then_some(usual);
            page.line("config", &config.value, config.remark.as_deref().or(usual.as_deref()));
        }
        if let Some(data) = data {
            let usual = format!("Kafka's log dirs, {place}");
            page.line(
                "data",
                &one_or_many(&data.value),
                data.remark.as_deref().or(Some(&usual)),
            );
        }
    }

    /// The configuration directory that all nodes share. The inner value is `None` if no node has one.
    fn common_config(&self) -> Option<Option<Commented<String>>> {
        self.common(|node| Some(node.config_value()))
    }

    fn common_data(&self) -> Option<Commented<Vec<String>>> {
        self.common(|node| Some(node.data.clone()))
    }

    fn node(&self, page: &mut Page, node: &DraftNode) {
        page.list("node");
        page.line("name", &quoted(&node.name), None);
        page.line(
            "role",
            &quoted(&node.role.value.to_string()),
            node.role.remark.as_deref(),
        );
        if let Some(host) = &node.host {
            page.line("host", &quoted(host), None);
        }
        if let Some(pod) = &node.pod {
            page.line("pod", &quoted(pod), None);
        }
        if let Some(container) = node.container.as_ref().filter(|container| **container != node.name) {
            page.line("container", &quoted(container), None);
        }
        if let Some(service) = &node.service {
            page.line("service", &quoted(&service.value), service.remark.as_deref());
        }
        if let Some(id) = node.node_id {
            page.line("node_id", &id.to_string(), None);
        }
        if let Some(config) = node.config_value().filter(|_| self.common_config().is_none()) {
            page.line("config", &config.value, config.remark.as_deref());
        }
        if self.common_data().is_none() {
            page.line("data", &one_or_many(&node.data.value), node.data.remark.as_deref());
        }
        access_lines(page, &node.access, &self.common_access());
    }

    fn companion(&self, page: &mut Page, companion: &DraftCompanion) {
        page.list("companion");
        page.line("name", &quoted(&companion.name), None);
        if let Some(host) = &companion.host {
            page.line("host", &quoted(host), None);
        }
        if let Some(container) = companion.container.as_ref().filter(|name| **name != companion.name) {
            page.line("container", &quoted(container), None);
        }
        if !companion.data.is_empty() {
            page.line("data", &one_or_many(&companion.data), Some("a restore replaces them"));
        }
        if let Some(port) = companion.ready_port {
            page.line("ready_port", &port.to_string(), None);
        }
        if let Some(seconds) = companion.stop_timeout_seconds {
            page.line("stop_timeout_seconds", &seconds.to_string(), None);
        }
        access_lines(page, &companion.access, &self.common_access());
    }
}

/// Writes the access settings that `said` does not contain.
fn access_lines(page: &mut Page, access: &DraftAccess, said: &DraftAccess) {
    if let Some(user) = access.user.as_ref().filter(|_| said.user.is_none()) {
        page.line("user", &quoted(user), None);
    }
    if let Some(port) = access.port.filter(|_| said.port.is_none()) {
        page.line("port", &port.to_string(), None);
    }
    if let Some(key) = access.key.as_ref().filter(|_| said.key.is_none()) {
        page.line("key", &quoted(key), None);
    }
    if let Some(jump) = access.jump.as_ref().filter(|_| said.jump.is_none()) {
        page.line("jump", &quoted(jump), None);
    }
    if let Some(sudo) = access.r#become.filter(|_| said.r#become.is_none()) {
        page.line("become", &sudo.to_string(), Some("run the agent with sudo -n"));
    }
}

fn comment(text: &mut String, line: &str) {
    // A line break would end the comment.
    let line: String = line.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let _ = writeln!(text, "{}", format!("# {line}").trim_end());
}

struct Page {
    text: String,
}

impl Page {
    fn table(&mut self, name: &str) {
        let _ = write!(self.text, "\n[{name}]\n");
    }

    fn list(&mut self, name: &str) {
        let _ = write!(self.text, "\n[[{name}]]\n");
    }

    fn line(&mut self, key: &str, value: &str, remark: Option<&str>) {
        let setting = format!("{key} = {value}");
        match remark {
            None => {
                let _ = writeln!(self.text, "{setting}");
            }
            Some(remark) => {
                let _ = write!(self.text, "{setting:<43} ");
                comment(&mut self.text, remark);
            }
        }
    }

    fn said(&mut self, key: &str, said: &Commented<String>) {
        self.line(key, &said.value, said.remark.as_deref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, data: &str) -> DraftNode {
        let mut node = DraftNode::new(name, Role::Combined, vec![data.to_owned()]);
        node.access.user = Some("ops".to_owned());
        node
    }

    fn draft(nodes: Vec<DraftNode>) -> String {
        let mut draft = Draft::new("dev".to_owned(), "/cold".to_owned(), nodes);
        draft.head.push("two\nlines".to_owned());
        draft.to_toml()
    }

    #[test]
    fn what_nodes_have_in_common_is_written_once() {
        let text = draft(vec![node("a", "/d"), node("b", "/d")]);
        assert_eq!(text.matches("\"/d\"").count(), 1, "{text}");
        assert_eq!(text.matches("\"ops\"").count(), 1, "{text}");
        let text = draft(vec![node("a", "/d"), node("b", "/e")]);
        assert!(text.contains("\"/d\"") && text.contains("\"/e\"") && !text.contains("[defaults]"));
    }

    #[test]
    fn no_text_leaves_its_quotes_or_its_comment() {
        assert_eq!(quoted("a\"b\\c\nd"), r#""a\"b\\c\u000Ad""#);
        assert!(draft(vec![node("a", "/d")]).starts_with("# two lines\n"));
    }
}
