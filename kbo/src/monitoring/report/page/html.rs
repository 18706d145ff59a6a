//! Builds HTML in which text cannot become markup. Names and messages come from backups and nodes, so they are hostile.

use std::fmt;

use kbo_core::text::one_line;

/// Markup. A string becomes markup only by being escaped.
#[derive(Debug, Default, Clone)]
pub(super) struct Html(String);

/// An element whose content is still to come.
pub(super) struct Element {
    name: &'static str,
    attributes: String,
}

pub(super) fn tag(name: &'static str) -> Element {
    Element {
        name,
        attributes: String::new(),
    }
}

impl Element {
    pub(super) fn set(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        self.attributes += &format!(" {name}=\"{}\"", Html::from(value.to_string()));
        self
    }

    pub(super) fn class(self, class: &'static str) -> Self {
        self.set("class", class)
    }

    pub(super) fn of(self, content: impl Into<Html>) -> Html {
        let Self { name, attributes } = self;
        Html(format!("<{name}{attributes}>{}</{name}>", content.into()))
    }
}

impl From<&str> for Html {
    fn from(text: &str) -> Self {
        let mut html = String::with_capacity(text.len());
        // Marks that reverse the writing direction mislead in a browser as they do in a terminal.
        for c in one_line(text).chars() {
            match c {
                '&' => html.push_str("&amp;"),
                '<' => html.push_str("&lt;"),
                '>' => html.push_str("&gt;"),
                '"' => html.push_str("&quot;"),
                '\'' => html.push_str("&#39;"),
                c => html.push(c),
            }
        }
        Self(html)
    }
}

impl From<String> for Html {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<Vec<Html>> for Html {
    fn from(parts: Vec<Html>) -> Self {
        parts.into_iter().collect()
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(parts: I) -> Self {
        Self(parts.into_iter().map(|part| part.0).collect())
    }
}

impl fmt::Display for Html {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_leave_its_element_or_its_attribute() {
        let hostile = "\"'><b>&\u{202e}";
        let escaped = "&quot;&#39;&gt;&lt;b&gt;&amp;\\u{202e}";
        let html = tag("p").set("title", hostile).of(hostile);
        assert_eq!(html.to_string(), format!("<p title=\"{escaped}\">{escaped}</p>"));
    }
}
