/// Encodes bytes as lower-case hexadecimal, the format in which the peer exchanges them.
pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    bytes
        .iter()
        .flat_map(|b| [b >> 4, b & 15])
        .map(|d| char::from(DIGITS[usize::from(d)]))
        .collect()
}

/// Decodes hexadecimal text.
///
/// # Panics
/// If the text is not hexadecimal. Only the peer's responses are decoded with this function.
pub fn unhex(text: &str) -> Vec<u8> {
    let digit = |d: u8| {
        char::from(d)
            .to_digit(16)
            .expect("the peer writes hexadecimal") as u8
    };
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    assert!(rest.is_empty(), "the peer sent an odd number of hex digits");
    pairs
        .iter()
        .map(|[high, low]| digit(*high) << 4 | digit(*low))
        .collect()
}
