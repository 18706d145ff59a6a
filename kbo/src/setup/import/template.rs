//! `{{ name }}` in values: inserts other variables as far as this is possible without Ansible.

/// Maximum number of variables inserted into one value, nested ones included.
const MOST: usize = 1000;
/// Bytes of a value.
const LONGEST: usize = 64 * 1024;

/// The text with its variables inserted; `None` if only Ansible could evaluate it.
pub(super) fn resolve(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    put_in(text, variable, 8, &mut { MOST })
}

fn put_in(text: &str, variable: &dyn Fn(&str) -> Option<String>, depth: usize, left: &mut usize) -> Option<String> {
    if text.contains("{%") || text.contains("{#") {
        return None;
    }
    let mut whole = String::new();
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once("{{") {
        let (expression, after) = behind.split_once("}}")?;
        *left = left.checked_sub(1)?;
        let value = variable(name(expression.trim())?)?;
        whole.push_str(before);
        // A variable may contain others. The depth limit ends circular references.
        whole.push_str(&put_in(&value, variable, depth.checked_sub(1)?, left)?);
        if whole.len() >= LONGEST {
            return None;
        }
        rest = after;
    }
    whole.push_str(rest);
    (whole.len() < LONGEST).then_some(whole)
}

/// The variable in an expression: `name`, or `hostvars[inventory_hostname]['name']`.
fn name(expression: &str) -> Option<&str> {
    let inner = expression
        .strip_prefix("hostvars[inventory_hostname]")
        .or_else(|| expression.strip_prefix("hostvars[item]"));
    let name = match inner {
        Some(key) => key
            .strip_prefix('.')
            .or_else(|| key.strip_prefix("['")?.strip_suffix("']"))
            .or_else(|| key.strip_prefix("[\"")?.strip_suffix("\"]"))?,
        None => expression,
    };
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variable(name: &str) -> Option<String> {
        match name {
            "base" => Some("/data".to_owned()),
            "config" => Some("{{ base }}/config".to_owned()),
            "loop" => Some("{{ loop }}".to_owned()),
            _ => None,
        }
    }

    #[test]
    fn variables_are_put_in_and_what_needs_ansible_is_none() {
        let resolve = |text: &str| resolve(text, &variable);
        assert_eq!(resolve("plain").as_deref(), Some("plain"));
        assert_eq!(resolve("{{config}}/x").as_deref(), Some("/data/config/x"));
        assert_eq!(
            resolve("{{ hostvars[inventory_hostname]['base'] }}").as_deref(),
            Some("/data")
        );
        for text in [
            "{{ loop }}",
            "{{ nobody }}",
            "{{ base | upper }}",
            "{% if x %}",
            "{{ open",
        ] {
            assert_eq!(resolve(text), None, "{text}");
        }
    }

    /// Seven levels of a hundred references each would take forever to resolve.
    #[test]
    fn variables_that_multiply_end_at_once() {
        let variable = |name: &str| match name {
            "v7" => Some(String::new()),
            name => {
                let next = name.strip_prefix('v')?.parse::<u8>().ok()? + 1;
                Some(format!("{{{{ v{next} }}}}").repeat(100))
            }
        };
        assert_eq!(resolve("{{ v1 }}", &variable), None);
    }
}
