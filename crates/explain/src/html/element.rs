/// An HTML builder that guarantees well-formed, escaped output. Closures delimit elements, and all
/// content passes through [`Html::text`] or an attribute.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Html(String);

impl Html {
    /// Creates an empty fragment.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an HTML element. The closure `content` writes the element's children, and its result
    /// is returned.
    pub fn element<R>(
        &mut self,
        tag: &'static str,
        attributes: &[(&'static str, &str)],
        content: impl FnOnce(&mut Self) -> R,
    ) -> R {
        self.void(tag, attributes);
        let result = content(self);
        self.0.push_str("</");
        self.0.push_str(tag);
        self.0.push('>');
        result
    }

    /// Appends an element that contains only text.
    pub fn leaf(&mut self, tag: &'static str, attributes: &[(&'static str, &str)], text: &str) {
        self.element(tag, attributes, |html| html.text(text));
    }

    /// Appends an element without an end tag, such as `input`.
    pub fn void(&mut self, tag: &'static str, attributes: &[(&'static str, &str)]) {
        self.0.push('<');
        self.0.push_str(tag);
        for (name, value) in attributes {
            self.0.push(' ');
            self.0.push_str(name);
            if !value.is_empty() {
                self.0.push_str("=\"");
                escape(value, &mut self.0);
                self.0.push('"');
            }
        }
        self.0.push('>');
    }

    /// Appends escaped text.
    pub fn text(&mut self, text: &str) {
        escape(text, &mut self.0);
    }

    /// Appends text, rendering spans in backticks as code.
    pub fn prose(&mut self, text: &str) {
        for (index, part) in text.split('`').enumerate() {
            if index % 2 == 0 {
                self.text(part);
            } else {
                self.leaf("code", &[], part);
            }
        }
    }

    /// Appends a list of labels and values.
    pub fn facts(&mut self, rows: &[(&str, String)]) {
        self.element("dl", &[("class", "facts")], |html| {
            for (word, value) in rows {
                html.element("div", &[], |html| {
                    html.leaf("dt", &[], word);
                    html.leaf("dd", &[], value);
                });
            }
        });
    }

    /// Appends another fragment.
    pub fn append(&mut self, other: &Self) {
        self.0.push_str(&other.0);
    }

    /// Appends the already escaped output of [`super::decoded`] or [`super::problem`].
    pub(super) fn decoded(&mut self, html: &str) {
        self.0.push_str(html);
    }

    /// Appends built-in CSS or JavaScript without escaping it.
    pub fn asset(&mut self, text: &'static str) {
        self.0.push_str(text);
    }

    /// The HTML written so far.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the finished HTML.
    pub fn into_string(self) -> String {
        self.0
    }
}

fn escape(text: &str, out: &mut String) {
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            '\n' | '\t' => out.push(c),
            // Control characters are not allowed in HTML.
            c if c.is_control() => out.push(char::REPLACEMENT_CHARACTER),
            c if crate::text::needs_escape(c) => out.extend(c.escape_default()),
            c => out.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn html_text_and_attributes_are_escaped() {
        let mut html = Html::new();
        let hostile = "<script>'\"&\0</script>";
        html.element("p", &[("title", hostile), ("hidden", "")], |html| {
            html.text(hostile);
        });
        let escaped = "&lt;script&gt;&#39;&quot;&amp;\u{fffd}&lt;/script&gt;";
        assert_eq!(
            html.into_string(),
            format!("<p title=\"{escaped}\" hidden>{escaped}</p>")
        );
    }

    #[test]
    fn backticks_render_as_code_elements() {
        let mut html = Html::new();
        html.prose("set `a<b` to 1");
        assert_eq!(html.as_str(), "set <code>a&lt;b</code> to 1");
    }
}
