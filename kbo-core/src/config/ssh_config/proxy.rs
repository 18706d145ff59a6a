//! Finds jump hosts in a `ProxyCommand`, or in arguments for ssh as Ansible uses them.

use super::line::words;

/// A route to the host that was found in arguments for ssh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// Jump hosts in the syntax of `ssh -J`.
    Jump(String),
    /// A `ProxyCommand` that does more than use a jump host.
    Command,
}

/// The route in arguments for ssh: `-J HOST`, `-o ProxyJump=HOST` or `-o ProxyCommand="ssh -W %h:%p HOST"`.
pub fn way_in_arguments(arguments: &str) -> Option<Route> {
    let words = words(arguments)?;
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = |joined: &str| match joined {
            "" => words.next().cloned(),
            joined => Some(joined.to_owned()),
        };
        if let Some(joined) = word.strip_prefix("-J") {
            return value(joined).map(Route::Jump);
        }
        let Some(option) = word.strip_prefix("-o").and_then(&mut value) else {
            continue;
        };
        match setting(&option) {
            (key, jump) if key == "proxyjump" => return Some(Route::Jump(jump.to_owned())),
            (key, command) if key == "proxycommand" => return Some(of_command(command)),
            _ => {}
        }
    }
    None
}

/// Whether a `ProxyCommand` only uses a jump host.
pub(super) fn of_command(command: &str) -> Route {
    jump_of(command).map_or(Route::Command, Route::Jump)
}

/// Splits `KEY=VALUE` or `KEY VALUE`. The key is returned in lower case.
fn setting(option: &str) -> (String, &str) {
    let (key, value) = option.split_once(['=', ' ']).unwrap_or((option, ""));
    (key.trim().to_ascii_lowercase(), value.trim())
}

/// Options of that ssh that do not matter: kbo always checks host keys and has its own timeouts.
const WITHOUT_MEANING: [&str; 9] = [
    "batchmode",
    "connecttimeout",
    "controlmaster",
    "controlpath",
    "controlpersist",
    "loglevel",
    "serveraliveinterval",
    "stricthostkeychecking",
    "userknownhostsfile",
];

/// The jump host in `ssh -W %h:%p [USER@]HOST`, with its port.
fn jump_of(command: &str) -> Option<String> {
    let words = words(command)?;
    let mut words = words.iter().map(String::as_str).skip_while(|word| *word == "exec");
    if words.next()?.rsplit('/').next() != Some("ssh") {
        return None;
    }
    let (mut host, mut user, mut port, mut is_forwarded) = (None, None, None, false);
    while let Some(word) = words.next() {
        let Some(letters) = word.strip_prefix('-') else {
            // Further words would be a command to run on the jump host.
            if host.replace(word).is_some() {
                return None;
            }
            continue;
        };
        let letters = letters.trim_start_matches(['q', 'x', 'a', 'T', 'C', '4', '6', 'k']);
        let mut chars = letters.chars();
        let Some(letter) = chars.next() else { continue };
        let value = match chars.as_str() {
            "" => words.next()?,
            joined => joined,
        };
        match letter {
            'W' => is_forwarded = matches!(value, "%h:%p" | "[%h]:%p"),
            'l' => user = Some(value.to_owned()),
            'p' => port = Some(value.to_owned()),
            'o' => match setting(value) {
                (key, value) if key == "user" => user = Some(value.to_owned()),
                (key, value) if key == "port" => port = Some(value.to_owned()),
                (key, _) if WITHOUT_MEANING.contains(&key.as_str()) => {}
                _ => return None,
            },
            _ => return None,
        }
    }
    let host = host.filter(|_| is_forwarded)?;
    let user = user.filter(|_| !host.contains('@'));
    let user = user.map_or_else(String::new, |user| format!("{user}@"));
    let port = port.map_or_else(String::new, |port| format!(":{port}"));
    Some(format!("{user}{host}{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_command_that_only_forwards_is_a_jump_host() {
        for (command, jump) in [
            ("ssh -W %h:%p bastion", "bastion"),
            ("ssh -q -W %h:%p -p 2200 ops@bastion", "ops@bastion:2200"),
            ("/usr/bin/ssh bastion -qW [%h]:%p -l ops", "ops@bastion"),
            ("exec ssh -o StrictHostKeyChecking=no -oPort=22 -W '%h:%p' b", "b:22"),
        ] {
            assert_eq!(of_command(command), Route::Jump(jump.to_owned()), "{command}");
        }
        for other in [
            "nc -X 5 -x proxy:1080 %h %p",
            "ssh bastion nc %h %p",
            "ssh -i key -W %h:%p bastion",
            "ssh -W elsewhere:22 bastion",
            "ssh -W %h:%p",
            "ssh 'x",
            "",
        ] {
            assert_eq!(of_command(other), Route::Command, "{other}");
        }
    }

    #[test]
    fn arguments_for_ssh_tell_of_jump_hosts() {
        let jump = |text: &str| Some(Route::Jump(text.to_owned()));
        for (arguments, way) in [
            ("-J ops@b:22,c", jump("ops@b:22,c")),
            ("-C -Jb", jump("b")),
            ("-o ControlMaster=auto -o ProxyJump=b", jump("b")),
            ("-o \"ProxyJump b\"", jump("b")),
            (r#"-o ProxyCommand="ssh -W %h:%p -q ops@b""#, jump("ops@b")),
            (r#"-o 'ProxyCommand="ssh" -W %h:%p b'"#, jump("b")),
            ("-o ProxyCommand='nc %h %p'", Some(Route::Command)),
            ("-o StrictHostKeyChecking=no", None),
            ("-J", None),
            ("", None),
        ] {
            assert_eq!(way_in_arguments(arguments), way, "{arguments}");
        }
    }
}
