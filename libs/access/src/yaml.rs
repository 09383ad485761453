//! A YAML document as a tree of text with line numbers. Scalars are never converted, so a secret
//! such as `00123456` stays as written.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use raftmq_proto::properties_file::in_bytes;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{ScanError, TScalarStyle};

use crate::BYTES_MAX;

const DEPTH_MAX: usize = 16;
/// What a node counts towards the size of a document, in addition to its text.
const NODE_BYTES: usize = 16;
const QUOTE: &str = "put a value in quotes if it starts with a special character, as in '*'";

/// A line number and what is wrong there. It contains no text of the document that may be secret.
pub(crate) type Problem = (usize, String);

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) value: Value,
}

#[derive(Clone)]
pub(crate) enum Value {
    Null,
    Text { text: Rc<str>, is_quoted: bool },
    List(Rc<[Node]>),
    Map(Rc<[Field]>),
}

#[derive(Clone)]
pub(crate) struct Field {
    pub(crate) key: Rc<str>,
    /// Its line is that of the key.
    pub(crate) node: Node,
}

/// Parses a file. One without content is [`Value::Null`].
pub(crate) fn parse(bytes: &[u8]) -> Result<Node, Problem> {
    // Invalid UTF-8 is tolerated in comments, which are often in GBK.
    let text = String::from_utf8_lossy(&in_bytes(bytes)).replace("\r\n", "\n");
    let text = text.trim_start_matches('\u{feff}');
    // The parser takes a NUL for the end of the file, and would drop the rest.
    if let Some((before, _)) = text.split_once('\0') {
        let line = before.matches('\n').count() + 1;
        return Err((line, "the file has a NUL byte; save it as UTF-8".into()));
    }
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
        bytes: 0,
    };
    let mut root = Node {
        line: 1,
        value: Value::Null,
    };
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(root),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            (event, line) => match (reader.node(event, line, 0)?, &root.value) {
                (node, Value::Null) => root = node,
                (node, _) if matches!(node.value, Value::Null) => {}
                _ => {
                    return Err((
                        line,
                        "a second YAML document is not allowed; remove the ---".into(),
                    ));
                }
            },
        }
    }
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// Each with its size.
    anchors: HashMap<usize, (Node, usize)>,
    /// The size of the document so far, with aliases expanded.
    bytes: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, usize), Problem> {
        let (event, mark) = self.parser.next_token().map_err(|error| syntax(&error))?;
        Ok((event, mark.line()))
    }

    fn node(&mut self, event: Event, line: usize, depth: usize) -> Result<Node, Problem> {
        if depth > DEPTH_MAX {
            return Err((line, format!("more than {DEPTH_MAX} levels of nesting")));
        }
        let before = self.bytes;
        self.bytes += NODE_BYTES;
        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor);
                let (node, bytes) = known.ok_or_else(|| {
                    (line, "an alias within its anchor is not allowed".to_owned())
                })?;
                self.bytes += bytes;
                (node.value.clone(), 0)
            }
            Event::Scalar(_, _, _, Some(tag)) if tag.suffix != "str" => {
                return Err((line, format!("a YAML tag is not allowed; {QUOTE}")));
            }
            Event::Scalar(text, style, anchor, _) => {
                self.bytes += text.len();
                (scalar(&text, style, line)?, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.list(depth + 1)?, anchor),
            Event::MappingStart(anchor, _) => (self.map(depth + 1)?, anchor),
            _ => return Err((line, "a value is missing".into())),
        };
        if self.bytes > 2 * BYTES_MAX {
            return Err((
                line,
                "the file is too large with its aliases expanded".into(),
            ));
        }
        let node = Node { line, value };
        if anchor != 0 {
            let sized = (node.clone(), self.bytes - before);
            self.anchors.insert(anchor, sized);
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Value::List(items.into())),
                (event, line) => items.push(self.node(event, line, depth)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, Problem> {
        let (mut fields, mut merged, mut keys) = (Vec::new(), Vec::new(), HashSet::new());
        loop {
            let (event, line) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let Value::Text { text: key, .. } = self.node(event, line, depth)?.value else {
                return Err((line, "a key is not a plain string".into()));
            };
            if !keys.insert(Rc::clone(&key)) {
                let text = "this key occurs twice; does the next account lack its leading '- '?";
                return Err((line, text.into()));
            }
            let (event, value_line) = self.next()?;
            match (&*key, self.node(event, value_line, depth)?.value) {
                ("<<", Value::Map(base)) => merged.extend_from_slice(&base),
                ("<<", _) => {
                    return Err((
                        line,
                        "the merge key << needs an alias of a single mapping".into(),
                    ));
                }
                (_, value) => fields.push(Field {
                    key,
                    node: Node { line, value },
                }),
            }
        }
        fields.extend(merged.into_iter().filter(|it| !keys.contains(&it.key)));
        Ok(Value::Map(fields.into()))
    }
}

fn scalar(text: &str, style: TScalarStyle, line: usize) -> Result<Value, Problem> {
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err((line, "a value is not valid UTF-8".into()));
    }
    let is_quoted = style != TScalarStyle::Plain;
    if !is_quoted && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
        return Ok(Value::Null);
    }
    let text = text.into();
    Ok(Value::Text { text, is_quoted })
}

fn syntax(error: &ScanError) -> Problem {
    // One message of the parser quotes a character, which may belong to a secret.
    let cause = match error.info() {
        info if info.starts_with("unexpected character") => "unexpected character",
        info => info,
    };
    let advice =
        match ["alias", "anchor", "tag", "unexpected character"].map(|it| cause.contains(it)) {
            [false, false, false, false] => "indent with spaces, and put a space after ':' and '-'",
            _ => QUOTE,
        };
    let text = format!("invalid YAML ({cause}); {advice}");
    (error.marker().line(), text)
}
