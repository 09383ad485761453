//! The encodings a conf file may have: UTF-8 or UTF-16, with a byte order mark or without.

use std::borrow::Cow;

/// How the characters of a file are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// UTF-8 without a byte order mark, or ISO-8859-1.
    Bytes,
    /// UTF-8 with a byte order mark.
    MarkedUtf8,
    /// UTF-16, which some editors call "Unicode": big-endian or not, with a byte order mark or not.
    Utf16 { big: bool, marked: bool },
}

impl Encoding {
    /// The encoding of a file. UTF-16 without a byte order mark is recognised by the zero byte of
    /// the first character, if that is in ASCII.
    pub(super) fn of(bytes: &[u8]) -> Encoding {
        let utf16 = |big, marked| Encoding::Utf16 { big, marked };
        match bytes {
            [0xff, 0xfe, ..] => utf16(false, true),
            [0xfe, 0xff, ..] => utf16(true, true),
            [0xef, 0xbb, 0xbf, ..] => Encoding::MarkedUtf8,
            [first, 0, ..] if *first != 0 => utf16(false, false),
            [0, second, ..] if *second != 0 => utf16(true, false),
            _ => Encoding::Bytes,
        }
    }

    /// The bytes of a file in this encoding. `text` is as [`in_bytes`] returns it.
    pub(super) fn write(self, text: Vec<u8>) -> Vec<u8> {
        match self {
            Encoding::Bytes => text,
            Encoding::MarkedUtf8 => [b"\xef\xbb\xbf", &*text].concat(),
            Encoding::Utf16 { big, marked } => {
                let text = String::from_utf8_lossy(&text);
                let mark = marked.then_some(0xfeff);
                let units = mark.into_iter().chain(text.encode_utf16());
                units
                    .flat_map(|unit: u16| {
                        if big {
                            unit.to_be_bytes()
                        } else {
                            unit.to_le_bytes()
                        }
                    })
                    .collect()
            }
        }
    }
}

/// The bytes of a file without a byte order mark, and converted to UTF-8 if they are UTF-16.
pub fn in_bytes(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (mark, unit): (_, fn([u8; 2]) -> u16) = match Encoding::of(bytes) {
        Encoding::Bytes => return Cow::Borrowed(bytes),
        Encoding::MarkedUtf8 => return Cow::Borrowed(bytes.get(3..).unwrap_or_default()),
        Encoding::Utf16 { big: true, marked } => (marked, u16::from_be_bytes),
        Encoding::Utf16 { big: false, marked } => (marked, u16::from_le_bytes),
    };
    let text = bytes.get(if mark { 2 } else { 0 }..).unwrap_or_default();
    let units = text.as_chunks().0.iter().copied().map(unit);
    let text: String = char::decode_utf16(units)
        .map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect();
    Cow::Owned(text.into_bytes())
}
