//! Quoting for the shell on the node.

/// Quotes a word so that every common login shell (sh, bash, zsh, fish, csh) reads exactly this text.
pub(crate) fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@+%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    // For a single quote: close the quotes, add it in double quotes, and open them again. csh also requires this for
    // `!`.
    let mut quoted = String::with_capacity(word.len() + 8);
    quoted.push('\'');
    for c in word.chars() {
        match c {
            '\'' => quoted.push_str(r#"'"'"'"#),
            '!' => quoted.push_str(r"'\!'"),
            c => quoted.push(c),
        }
    }
    quoted.push('\'');
    quoted
}

/// Returns a command that runs a one-line script in sh, whatever the login shell is, and with sudo if requested.
pub(crate) fn sh(script: &str, sudo: bool) -> String {
    debug_assert!(!script.contains('\n'), "csh does not accept a line break within quotes");
    format!("{}sh -c {}", if sudo { "sudo -n " } else { "" }, quote(script))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_back_what_was_quoted() {
        for word in [
            "",
            "plain",
            "/a b/c",
            "it's",
            "$HOME `id` $(id)",
            "a\"b\\c",
            "*?[x]",
            "~root",
            "-n",
            "a!b",
            "'",
            "\t",
        ] {
            let script = format!("printf %s {}", quote(word));
            // Nested as on a node: the login shell runs sh.
            let out = Command::new("sh").arg("-c").arg(sh(&script, false)).output().unwrap();
            assert_eq!(String::from_utf8(out.stdout).unwrap(), word, "{script}");
        }
    }
}
