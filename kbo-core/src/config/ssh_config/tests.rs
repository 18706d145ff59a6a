use super::*;

const MAIN: &str = r#"
IdentityFile ~/.ssh/first
Include config.d/*   # a comment
Host broker? !broker3
  HostName %h.example.org
  Port=2222
  User "ops team"
  ProxyJump bast@jump:2200,other
Host Broker1 unlike
  IdentityFile /k/%h-%n-%r
Match originalhost broker1 user "ops team"
  HostKeyAlias alias
Match host broker1.example.org
  CertificateFile /c/x
Match final all
  UserKnownHostsFile /known/hosts
Host *
  ProxyCommand nc %h %p
  Port 99
  User late
"#;

fn config(text: &str, included: &str) -> SshConfig {
    let local = Local {
        home: Path::new("/home/me"),
        user: "me",
    };
    SshConfig::read(
        Path::new("/home/me/.ssh/config"),
        text,
        local,
        &mut |pattern| match pattern {
            "/home/me/.ssh/config.d/*" => vec![("/home/me/.ssh/config.d/a".into(), included.to_owned())],
            _ => vec![],
        },
    )
}

#[test]
fn the_first_value_counts_from_every_block_that_is_meant() {
    let config = config(MAIN, "Host broker2\nPort 7\n");
    assert_eq!(config.files().len(), 2);
    let first = config.of("broker1", None, None);
    assert_eq!(first.host_name.as_deref(), Some("broker1.example.org"));
    assert_eq!((first.port, first.user.as_deref()), (Some(2222), Some("ops team")));
    assert_eq!(first.jump.as_deref(), Some("bast@jump:2200,other"));
    assert_eq!(first.host_key_alias.as_deref(), Some("alias"));
    assert_eq!(first.certificate_files, [Path::new("/c/x")]);
    assert_eq!(first.known_hosts.as_deref(), Some(Path::new("/known/hosts")));
    assert_eq!(first.identity_files, [Path::new("/home/me/.ssh/first")]);
    assert!(first.unfollowed.is_empty(), "{first:?}");
    // The blocks of an included file end with the file.
    assert_eq!(config.of("broker2", None, None).port, Some(7));
    // `Host` is case-sensitive.
    let other = config.of("Broker1", None, None);
    assert_eq!(other.identity_files[1], Path::new("/k/Broker1-Broker1-late"));
}

#[test]
fn a_proxy_command_is_named_with_its_line() {
    let third = config(MAIN, "").of("broker3", None, None);
    assert_eq!((third.host_name, third.port, third.jump), (None, Some(99), None));
    assert_eq!(third.unfollowed, ["ProxyCommand on line 18 of ~/.ssh/config"]);
}

#[test]
fn a_block_that_depends_on_a_command_is_named_where_it_would_matter() {
    let text =
        "Match host a* exec \"true\"\nHost *\nPort 1\nMatch exec \"true\"\nUser x\nMatch host b exec false\nPort 2\n";
    let found = config(text, "").of("abc", None, None);
    assert_eq!((found.port, found.user), (Some(1), None));
    assert_eq!(found.unfollowed, ["Match exec on line 4 of ~/.ssh/config"]);
}

#[test]
fn host_keys_stay_checked_and_unknown_tokens_are_named() {
    let text =
        "UserKnownHostsFile /dev/null\nIdentityFile /k/%C\nIdentityFile ${KEYS}/a\nIdentityAgent $SSH_AUTH_SOCK\n";
    let found = config(text, "").of("h", None, None);
    assert_eq!((&found.known_hosts, &found.identity_agent), (&None, &None));
    assert!(found.identity_files.is_empty());
    assert_eq!(found.unfollowed.len(), 3, "{found:?}");
}

#[test]
fn patterns_need_no_time_of_their_own() {
    assert!(matches("*a*b?", "xxaxxbc") && !matches("a*b", "ac") && matches("**", "") && !matches("?", ""));
    assert!(!matches(&"*a".repeat(40), &"a".repeat(39)));
    assert!(in_list("*.example.org,!bad.*", "N1.example.ORG") && !in_list("*,!bad.*", "bad.x"));
}

#[test]
fn damaged_lines_do_no_harm() {
    for text in [
        "Host",
        "Match",
        "Match host",
        "Port x",
        "HostName",
        "User \"x",
        "=",
        "Include",
        "ProxyJump",
        "IdentityFile %",
    ] {
        let found = config(text, "").of("h", None, None);
        assert_eq!((found.host_name, found.user, found.port), (None, None, None), "{text}");
    }
}
