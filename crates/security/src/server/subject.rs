//! Formats a certificate's subject as Java does, so that existing ACLs and mapping rules match it.
//!
//! OpenSSL's RFC 2253 output differs: it has more attribute names, such as `emailAddress`, and
//! escapes other characters.

/// The attribute types that have a name in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Formats a DER-encoded X.501 name, such as `CN=alice,O=Example`. Returns `None` if it is
/// malformed.
pub fn distinguished_name(der: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for set in elements(elements(der)?.first()?.content)?.iter().rev() {
        let attributes: Option<Vec<_>> = elements(set.content)?.iter().map(attribute).collect();
        names.push(attributes?.join("+"));
    }
    Some(names.join(","))
}

struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// The tag, length and content.
    encoded: &'a [u8],
}

/// Parses `der` as a series of DER elements. Returns `None` if an element is malformed or has a
/// length of 64 KiB or more.
fn elements(mut der: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut elements = Vec::new();
    while let [tag, after_tag @ ..] = der {
        let (header, len) = match *after_tag {
            [len @ ..=0x7f, ..] => (2, len.into()),
            [0x81, len, ..] => (3, len.into()),
            [0x82, high, low, ..] => (4, u16::from_be_bytes([high, low])),
            _ => return None,
        };
        let encoded = der.split_off(..header + usize::from(len))?;
        elements.push(Element {
            tag: *tag,
            content: &encoded[header..],
            encoded,
        });
    }
    Some(elements)
}

fn attribute(pair: &Element<'_>) -> Option<String> {
    let [oid, value] = &elements(pair.content)?[..] else {
        return None;
    };
    let oid = dotted(oid.content)?;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let value = match keyword.and_then(|_| text(value)) {
        Some(text) => escape(&text),
        None => value
            .encoded
            .iter()
            .fold("#".to_owned(), |hex, byte| hex + &format!("{byte:02x}")),
    };
    Some(format!(
        "{}={value}",
        keyword.map_or(&*oid, |(_, name)| name)
    ))
}

fn dotted(oid: &[u8]) -> Option<String> {
    let mut arcs = oid.split_inclusive(|byte| byte & 0x80 == 0).map(|digits| {
        digits.iter().try_fold(0u128, |arc, digit| {
            Some(arc.checked_mul(128)? + u128::from(digit & 0x7f))
        })
    });
    // The first number encodes two arcs.
    let first = arcs.next()??;
    let root = (first / 40).min(2);
    arcs.try_fold(format!("{root}.{}", first - 40 * root), |text, arc| {
        Some(text + "." + &arc?.to_string())
    })
}

fn text(value: &Element<'_>) -> Option<String> {
    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const BMP: u8 = 30;
    match (value.tag, value.content.as_chunks()) {
        (UTF8 | PRINTABLE | TELETEX | IA5, _) => String::from_utf8(value.content.to_vec()).ok(),
        (BMP, (units, [])) => char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
            .map(Result::ok)
            .collect(),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let unpadded =
        text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (index, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !unpadded.contains(&index) => {
                escaped.extend(['\\', c])
            }
            _ => escaped.push(c),
        }
    }
    escaped
}
