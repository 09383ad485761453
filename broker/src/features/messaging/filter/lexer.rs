//! Splits an expression into tokens, one at a time: what follows a complete expression is never looked at.

use super::SyntaxError;

/// Maximum number of characters of an expression that an error message repeats.
const SHOWN_MAX: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Token<'a> {
    End,
    Word(Word),
    Name(&'a str),
    /// Digits, perhaps with an `L` behind them.
    Whole(&'a str),
    Float(&'a str),
    /// The text between the quotes; quotes in it are still doubled.
    Text(&'a str),
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Open,
    Close,
    Comma,
    Plus,
    Minus,
}

/// Reserved words, in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Word {
    Not,
    And,
    Or,
    Between,
    In,
    True,
    False,
    Null,
    Is,
    Contains,
    StartsWith,
    EndsWith,
}

const WORDS: [(&str, Word); 12] = [
    ("NOT", Word::Not),
    ("AND", Word::And),
    ("OR", Word::Or),
    ("BETWEEN", Word::Between),
    ("IN", Word::In),
    ("TRUE", Word::True),
    ("FALSE", Word::False),
    ("NULL", Word::Null),
    ("IS", Word::Is),
    ("CONTAINS", Word::Contains),
    ("STARTSWITH", Word::StartsWith),
    ("ENDSWITH", Word::EndsWith),
];

#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, at: 0 }
    }

    /// The next token, and the byte at which it begins.
    pub(super) fn next(&mut self) -> Result<(usize, Token<'a>), SyntaxError> {
        self.skip_blanks();
        let (start, rest) = (self.at, self.rest());
        let Some(first) = rest.chars().next() else {
            return Ok((start, Token::End));
        };
        let (length, token) = match first {
            'a'..='z' | 'A'..='Z' | '_' | '$' => name(rest),
            '0'..='9' => number(rest),
            '.' if digits(&rest[1..]) > 0 => number(rest),
            '\'' => match quoted(rest) {
                Some(length) => (length, Token::Text(&rest[1..length - 1])),
                None => return Err(self.error(start, "a string has no closing quote".to_owned())),
            },
            '<' if rest.starts_with("<=") => (2, Token::LessOrEqual),
            '<' if rest.starts_with("<>") => (2, Token::NotEqual),
            '<' => (1, Token::Less),
            '>' if rest.starts_with(">=") => (2, Token::GreaterOrEqual),
            '>' => (1, Token::Greater),
            '=' => (1, Token::Equal),
            '(' => (1, Token::Open),
            ')' => (1, Token::Close),
            ',' => (1, Token::Comma),
            '+' => (1, Token::Plus),
            '-' => (1, Token::Minus),
            other => {
                let reason = match other {
                    '"' => "strings need single quotes: 'text'".to_owned(),
                    '!' => "'!' is not an operator: use <> or NOT".to_owned(),
                    '/' if rest.starts_with("/*") => {
                        "unterminated comment: */ is missing".to_owned()
                    }
                    _ => format!("{:?} is not an operator or part of a property name", other),
                };
                return Err(self.error(start, reason));
            }
        };
        self.at = start + length;
        Ok((start, token))
    }

    /// An error about the character at byte `at`.
    pub(super) fn error(&self, at: usize, reason: String) -> SyntaxError {
        let before = self.text.get(..at).unwrap_or(self.text);
        SyntaxError {
            column: before.chars().count() + 1,
            reason,
        }
    }

    /// The text from byte `at` on, shortened for an error message.
    pub(super) fn shown(&self, at: usize) -> String {
        let rest = self.text.get(at..).unwrap_or_default();
        rest.chars().take(SHOWN_MAX).collect()
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn skip_blanks(&mut self) {
        loop {
            let rest = self.rest();
            let blanks = rest
                .bytes()
                .take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0c))
                .count();
            let comment = if blanks > 0 { 0 } else { comment(rest) };
            if blanks + comment == 0 {
                return;
            }
            self.at += blanks + comment;
        }
    }
}

/// Length in bytes of the comment that `rest` begins with; 0 if there is none. A comment that begins with `--` must end with a
/// line break: on the last line `--` is two minus signs.
fn comment(rest: &str) -> usize {
    if rest.starts_with("--") {
        return rest.find(['\n', '\r']).map_or(0, |end| end + 1);
    }
    let inner = rest.strip_prefix("/*");
    inner
        .and_then(|inner| inner.find("*/"))
        .map_or(0, |end| end + 4)
}

fn name(rest: &str) -> (usize, Token<'_>) {
    let in_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
    let length = rest.bytes().take_while(|byte| in_name(byte)).count();
    let name = &rest[..length];
    let word = WORDS
        .iter()
        .find(|(text, _)| text.eq_ignore_ascii_case(name));
    let token = word.map_or(Token::Name(name), |(_, word)| Token::Word(*word));
    (length, token)
}

fn digits(rest: &str) -> usize {
    rest.bytes().take_while(u8::is_ascii_digit).count()
}

/// Length in bytes of the exponent that `rest` begins with.
fn exponent(rest: &str) -> usize {
    let Some(power) = rest.strip_prefix(['e', 'E']) else {
        return 0;
    };
    let unsigned = power.strip_prefix(['+', '-']).unwrap_or(power);
    match digits(unsigned) {
        0 => 0,
        count => rest.len() - unsigned.len() + count,
    }
}

fn number(rest: &str) -> (usize, Token<'_>) {
    let whole = digits(rest);
    let behind = &rest[whole..];
    let float = match behind.strip_prefix('.') {
        Some(fraction) => {
            let count = digits(fraction);
            1 + count + exponent(&fraction[count..])
        }
        None => exponent(behind),
    };
    if float > 0 {
        let length = whole + float;
        return (length, Token::Float(&rest[..length]));
    }
    let length = match rest.starts_with('0') {
        // No whole number begins with 0: "007" is 0, and then something else.
        true => 1,
        false => whole + usize::from(behind.starts_with(['l', 'L'])),
    };
    (length, Token::Whole(&rest[..length]))
}

/// Length in bytes of the quoted text that `rest` begins with, quotes included.
fn quoted(rest: &str) -> Option<usize> {
    let mut at = 1;
    loop {
        at += rest[at..].find('\'')? + 1;
        if !rest[at..].starts_with('\'') {
            return Some(at);
        }
        at += 1;
    }
}
