use super::element::Html;
use super::shell::{Section, Shell};
use crate::{Contents, apis};

pub(super) const PATH: &str = "decode.html";

/// The upload size limit of the Decode page.
pub const MOST_INPUT_BYTES: usize = 64 << 20;

/// Renders the Decode page: the input form, followed by the HTML fragment `result`, which is
/// inserted without escaping.
pub(super) fn page(shell: Shell, result: &str) -> String {
    let mut content = Html::new();
    let html = &mut content;
    html.leaf("h1", &[], "Decode bytes");
    html.element("p", &[("class", "lead")], |html| {
        html.text(
            "Paste a request or response, or drop a file: frames, a capture (pcap, pcapng), \
             or any file from a log directory. The data is decoded locally and never leaves \
             this machine. ",
        );
        html.text(&format!(
            "The size limit is {} MiB.",
            MOST_INPUT_BYTES >> 20
        ));
    });
    let attributes = [
        ("class", "decode"),
        ("method", "post"),
        ("action", PATH),
        ("id", "decode"),
    ];
    html.element("form", &attributes, form);
    let attributes = [("id", "result"), ("aria-live", "polite")];
    html.element("div", &attributes, |html| html.decoded(result));
    shell.page(Section::Decode, "Decode bytes — Kafka protocol", &content)
}

/// Renders an error, its cause and the next step as an HTML fragment.
pub fn problem(what: &str, cause: &str, next: &str) -> String {
    let mut html = Html::new();
    html.element("div", &[("class", "failed"), ("role", "alert")], |html| {
        html.leaf("p", &[("class", "what")], what);
        for (word, text) in [("Cause: ", cause), ("Next step: ", next)] {
            if !text.is_empty() {
                html.element("p", &[], |html| {
                    html.leaf("span", &[], word);
                    html.text(text);
                });
            }
        }
    });
    html.into_string()
}

fn form(html: &mut Html) {
    html.element("label", &[("class", "wide")], |html| {
        html.leaf("span", &[], "Hex, hex dump, byte array or base64");
        let attributes = [
            ("name", "text"),
            ("rows", "5"),
            ("spellcheck", "false"),
            ("autocomplete", "off"),
            ("placeholder", "00 00 00 19 00 2b 00 02 …"),
        ];
        html.leaf("textarea", &attributes, "");
    });
    html.element("div", &[("class", "choices")], |html| {
        let kinds = [
            ("request", "requests, or detect"),
            ("response", "a response"),
            (
                "response-no-size",
                "a response without size prefix (--no-size)",
            ),
            ("request-body", "a request body"),
            ("response-body", "a response body"),
        ];
        choice("Input type", "kind", &kinds, html);
        let digits = [
            ("auto", "detect"),
            ("hex", "hexadecimal"),
            ("base64", "base64"),
        ];
        choice("Text encoding", "digits", &digits, html);
        let keys: Vec<(String, &str)> = apis()
            .map(|key| (key.0.to_string(), key.name().unwrap_or_default()))
            .collect();
        let mut names: Vec<(&str, &str)> = vec![("", "from the request header")];
        names.extend(keys.iter().map(|(key, name)| (key.as_str(), *name)));
        choice("API of a response or body", "api", &names, html);
        html.element("label", &[], |html| {
            html.leaf("span", &[], "Version");
            let attributes = [
                ("type", "number"),
                ("name", "version"),
                ("min", "0"),
                ("max", "99"),
                ("placeholder", "latest"),
            ];
            html.void("input", &attributes);
        });
        let mut topics = vec![("", "detect from the records")];
        topics.extend(Contents::TOPICS.iter().map(|(_, topic)| (*topic, *topic)));
        topics.push(("other", "a user topic"));
        choice("Topic of a log", "topic", &topics, html);
        html.element("label", &[("class", "check")], |html| {
            let attributes = [("type", "checkbox"), ("name", "secrets"), ("value", "show")];
            html.void("input", &attributes);
            html.leaf("span", &[], "Show passwords, tokens and keys");
        });
    });
    html.element("div", &[("class", "actions")], |html| {
        let attributes = [("type", "submit"), ("class", "button primary")];
        html.leaf("button", &attributes, "Decode");
        // Hidden by default, because file uploads need JavaScript.
        html.element("label", &[("class", "file"), ("hidden", "")], |html| {
            html.leaf("span", &[], "or choose or drop a file");
            html.void("input", &[("type", "file")]);
        });
    });
}

fn choice(label: &str, name: &'static str, options: &[(&str, &str)], html: &mut Html) {
    html.element("label", &[], |html| {
        html.leaf("span", &[], label);
        html.element("select", &[("name", name)], |html| {
            for (value, text) in options {
                // Always emit a value; otherwise the browser submits the label.
                if value.is_empty() {
                    html.leaf("option", &[("value", " ")], text);
                } else {
                    html.leaf("option", &[("value", value)], text);
                }
            }
        });
    });
}
