//! Patterns of ssh: `*` and `?`, and comma-separated lists.

/// Whether the pattern matches the complete name.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    let (mut at, mut of_name) = (0, 0);
    // Position of the last `*`, and how much of the name it covers. If the rest does not match, extend it by one
    // character.
    let mut star = None;
    while of_name < name.len() {
        match (pattern.get(at), star) {
            (Some(b'*'), _) => {
                star = Some((at, of_name));
                at += 1;
            }
            (Some(c), _) if *c == b'?' || *c == name[of_name] => {
                at += 1;
                of_name += 1;
            }
            (_, Some((star_at, until))) => {
                at = star_at + 1;
                of_name = until + 1;
                star = Some((star_at, until + 1));
            }
            (_, None) => return false,
        }
    }
    pattern[at..].iter().all(|c| *c == b'*')
}

/// Whether the name matches one of the patterns and none that starts with `!`. Ignores case.
pub fn in_list(list: &str, name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut found = false;
    for pattern in list.split(',') {
        let pattern = pattern.to_ascii_lowercase();
        match pattern.strip_prefix('!') {
            Some(denied) if matches(denied, &name) => return false,
            Some(_) => {}
            None => found |= matches(&pattern, &name),
        }
    }
    found
}
