//! Makes texts of services safe for the console.

/// The first `most` characters of `text`, with spaces for control characters.
#[must_use]
pub fn one_line(text: &str, most: usize) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(most).collect()
}

#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_spaces_and_long_texts_are_cut() {
        assert_eq!(one_line("a\nb\x1b[1mc", 100), "a b [1mc");
        assert_eq!(one_line("äöü", 2), "äö");
    }
}
