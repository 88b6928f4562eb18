//! Limits the nesting of TOML before it is parsed.
//!
//! The `toml` crate limits brackets and dotted keys separately. Combined, they reach 6,400 levels, which overflow the stack.

use serde::de::{DeserializeOwned, Error as _};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// Of one table header, or one key with its value. containerd's deepest settings have fewer than ten.
const LEVELS_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("tables and lists are nested more than {LEVELS_MAX} levels deep")]
pub struct TooDeep {
    /// In bytes.
    pub offset: usize,
}

pub fn check(text: &str) -> Result<(), TooDeep> {
    // For each open bracket: the token that closes it, and the level inside it.
    let (mut open, mut level) = (Vec::new(), 0);
    for token in Source::new(text).lex() {
        match token.kind() {
            TokenKind::Dot => level += 1,
            TokenKind::LeftSquareBracket => {
                level += 1;
                open.push((TokenKind::RightSquareBracket, level));
            }
            TokenKind::LeftCurlyBracket => {
                level += 1;
                open.push((TokenKind::RightCurlyBracket, level));
            }
            TokenKind::Comma => level = open.last().map_or(level, |(_, inside)| *inside),
            TokenKind::Newline if open.is_empty() => level = 0,
            kind => level = open.pop_if(|(end, _)| *end == kind).map_or(level, |(_, inside)| inside - 1),
        }
        if level > LEVELS_MAX {
            return Err(TooDeep { offset: token.span().start() });
        }
    }
    Ok(())
}

/// Like `toml::from_str`, for text from outside the program.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, toml::de::Error> {
    check(text).map_err(toml::de::Error::custom)?;
    toml::from_str(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_and_brackets_count_together() {
        let nested = |times| format!("{}1{}", "a.a.a = [{".repeat(times), "}]".repeat(times));
        assert_eq!(check(&nested(8)), Ok(()));
        assert!(check(&nested(9)).is_err());
    }

    #[test]
    fn siblings_strings_and_comments_do_not_count() {
        let (list, noise) = ("{ a.b = [1.5] },\n".repeat(99), "[{.".repeat(99));
        assert_eq!(check(&format!("[[a.b]]\nc.d = [{list}]\ne = '{noise}' # {noise}\n").repeat(99)), Ok(()));
    }
}
