//! SQL92 expressions, by which consumers choose messages (RocketMQ: module `filter`).
//!
//! ```text
//! text ─▶ lexer ─▶ parser ─▶ Expression ─(properties of a message)─▶ true, false or unknown
//! ```
//!
//! Pure. Which expressions are accepted, and what they mean, is as in RocketMQ, oddities included: applications rely on what
//! their expressions do today. `tests/compat` compares both implementations on thousands of random expressions. Two kinds of text
//! are numbers in RocketMQ and not here: digits of other scripts, and floating point numbers in hexadecimal.
//!
//! Anyone may send an expression, so its length, its depth and the number of its operators are limited.

mod evaluate;
mod lexer;
mod parser;

use raftmq_proto::message::properties;
use thiserror::Error;

pub use evaluate::Incomparable;
use evaluate::Value;

/// Maximum length of an expression in bytes.
pub const LENGTH_MAX: usize = 64 * 1024;
/// Maximum number of operators in an expression: each may read a value of up to 32 KiB. `IN` with its whole list is one operator.
pub const OPERATORS_MAX: usize = 1024;
/// How deep operators and parentheses may be nested: parser and evaluation are recursive.
pub const DEPTH_MAX: usize = 100;

/// Why an expression is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("column {column}: {reason}")]
pub struct SyntaxError {
    /// The character that it is about, counted from 1.
    pub column: usize,
    /// What is wrong there, and what is allowed.
    pub reason: String,
}

/// A compiled expression.
#[derive(Debug)]
pub struct Expression {
    nodes: Vec<Node>,
    root: NodeId,
    names: Names,
    operators: usize,
    ignored: Option<String>,
}

/// An index in [`Expression::nodes`]. As no node owns another, a long expression is dropped without recursion.
type NodeId = usize;

#[derive(Debug)]
enum Node {
    Literal(Literal),
    /// The property with this number in [`Names`].
    Property(usize),
    Negate(NodeId),
    Not(NodeId),
    /// A property where a condition is expected.
    Condition(NodeId),
    All(Vec<NodeId>),
    Any(Vec<NodeId>),
    Equal(NodeId, NodeId),
    Order(Order, NodeId, NodeId),
    Between {
        value: NodeId,
        low: NodeId,
        high: NodeId,
        not: bool,
    },
    In {
        value: NodeId,
        /// Sorted.
        texts: Vec<Box<str>>,
        not: bool,
    },
    Search {
        how: Search,
        value: NodeId,
        text: Box<str>,
        not: bool,
    },
}

#[derive(Debug, Clone)]
enum Literal {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(Box<str>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// `CONTAINS`, `STARTSWITH`, `ENDSWITH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Search {
    Contains,
    Starts,
    Ends,
}

/// The properties that an expression names.
#[derive(Debug, Default)]
struct Names {
    names: Vec<Box<str>>,
    /// The numbers of all names (their indices in `names`), sorted by name.
    sorted: Vec<usize>,
}

impl Names {
    fn find(&self, name: &str) -> Result<usize, usize> {
        self.sorted
            .binary_search_by(|number| self.names[*number].as_ref().cmp(name))
    }

    /// The number of a name. A new name is added.
    fn number(&mut self, name: &str) -> usize {
        match self.find(name) {
            Ok(at) => self.sorted[at],
            Err(at) => {
                self.sorted.insert(at, self.names.len());
                self.names.push(name.into());
                self.names.len() - 1
            }
        }
    }

    /// The values of the names, by their numbers: properties are read once, however many operators ask for them.
    fn values<'a>(&self, properties: &'a str) -> Vec<Option<&'a str>> {
        let mut values = vec![None; self.names.len()];
        for (name, value) in properties::parse(properties) {
            if let Ok(at) = self.find(name) {
                values[self.sorted[at]] = Some(value);
            }
        }
        values
    }
}

impl Expression {
    /// Compiles an expression.
    ///
    /// # Errors
    /// When RocketMQ refuses it too, or a limit of this module is passed.
    pub fn compile(text: &str) -> Result<Expression, SyntaxError> {
        parser::parse(text)
    }

    /// The result for a message with these properties, in their stored form. `None` is SQL's "unknown", the result of a
    /// comparison with a property that the message does not have.
    ///
    /// # Errors
    /// When the expression compares values that cannot be compared.
    pub fn evaluate(&self, properties: &str) -> Result<Option<bool>, Incomparable> {
        match self.value(self.root, &self.names.values(properties))? {
            Value::Bool(is_true) => Ok(Some(is_true)),
            _ => Ok(None),
        }
    }

    /// Whether a consumer gets a message with these properties: only if the result is true.
    pub fn matches(&self, properties: &str) -> bool {
        self.evaluate(properties) == Ok(Some(true))
    }

    /// The largest number of bytes that an evaluation may read, for properties of this many bytes.
    pub fn work(&self, properties: usize) -> usize {
        properties.saturating_mul(self.operators + 1)
    }

    /// The beginning of what follows a complete expression: it is ignored, which its author may not have meant.
    pub fn ignored(&self) -> Option<&str> {
        self.ignored.as_deref()
    }
}

#[cfg(test)]
mod tests;
