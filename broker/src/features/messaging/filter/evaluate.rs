//! Evaluates the nodes of an expression, by RocketMQ's rules.
//!
//! All properties are texts. A text that is compared with a number is read as a number of the same kind, and one that is compared
//! with `TRUE` or `FALSE` as a truth value. A property that the message does not have is "unknown", as NULL is in SQL.

use std::cmp::Ordering;

use thiserror::Error;

use super::{Expression, Literal, Node, NodeId, Order, Search};

/// A longer text does not count as a number: reading it would take too long.
const NUMBER_LENGTH_MAX: usize = 1024;

/// Values that cannot be compared, as `'abc'` and 5. The message does not match, whatever the rest of the expression says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a non-numeric value is compared with a number")]
pub struct Incomparable;

#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    Unknown,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(&'a str),
}

impl<'a> From<&'a Literal> for Value<'a> {
    fn from(literal: &'a Literal) -> Value<'a> {
        match literal {
            Literal::Null => Value::Unknown,
            Literal::Bool(value) => Value::Bool(*value),
            Literal::Int(value) => Value::Int(*value),
            Literal::Long(value) => Value::Long(*value),
            Literal::Double(value) => Value::Double(*value),
            Literal::Text(text) => Value::Text(text),
        }
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(truth: Option<bool>) -> Self {
        truth.map_or(Value::Unknown, Value::Bool)
    }
}

impl Expression {
    /// The value of a node. `values` are those of the properties, by number.
    pub(super) fn value<'a>(
        &'a self,
        id: NodeId,
        values: &[Option<&'a str>],
    ) -> Result<Value<'a>, Incomparable> {
        let value = |id: NodeId| self.value(id, values);
        let truth = match &self.nodes[id] {
            Node::Literal(literal) => return Ok(literal.into()),
            Node::Property(number) => {
                return Ok(values[*number].map_or(Value::Unknown, Value::Text));
            }
            Node::Negate(of) => return value(*of).map(negated),
            Node::Not(of) => truth(value(*of)?).map(|is_true| !is_true),
            Node::Condition(of) => match value(*of)? {
                Value::Unknown => None,
                // A property is a text, even if it says "true", and a text is never a true condition.
                _ => Some(false),
            },
            Node::All(parts) => self.chain(parts, false, values)?,
            Node::Any(parts) => self.chain(parts, true, values)?,
            Node::Equal(left, right) => equal(value(*left)?, value(*right)?)?,
            Node::Order(order, left, right) => ordered(*order, value(*left)?, || value(*right))?,
            Node::Between {
                value: of,
                low,
                high,
                not,
            } => {
                let of = value(*of)?;
                let (below, above) = match not {
                    true => (Order::Less, Order::Greater),
                    false => (Order::GreaterOrEqual, Order::LessOrEqual),
                };
                let first = ordered(below, of, || value(*low))?;
                if first == Some(*not) {
                    return Ok(first.into());
                }
                let second = ordered(above, of, || value(*high))?;
                match second == Some(*not) {
                    true => second,
                    false => first.and(second),
                }
            }
            Node::In {
                value: of,
                texts,
                not,
            } => match value(*of)? {
                Value::Text(text) => {
                    let is_in = texts.binary_search_by(|one| one.as_ref().cmp(text)).is_ok();
                    Some(is_in != *not)
                }
                _ => None,
            },
            Node::Search {
                how,
                value: of,
                text,
                not,
            } => {
                // Neither an empty text nor a missing property matches, with NOT or without.
                let found = match value(*of)? {
                    Value::Text(value) if !text.is_empty() => match how {
                        Search::Contains => value.contains(text.as_ref()),
                        Search::Starts => value.starts_with(text.as_ref()),
                        Search::Ends => value.ends_with(text.as_ref()),
                    },
                    _ => *not,
                };
                Some(found != *not)
            }
        };
        Ok(truth.into())
    }

    /// `AND` and `OR`: the first part that decides ends the chain, and later ones are not evaluated.
    fn chain<'a>(
        &'a self,
        parts: &[NodeId],
        decides: bool,
        values: &[Option<&'a str>],
    ) -> Result<Option<bool>, Incomparable> {
        let mut result = Some(!decides);
        for part in parts {
            match truth(self.value(*part, values)?) {
                Some(is_true) if is_true == decides => return Ok(Some(decides)),
                Some(_) => {}
                None => result = None,
            }
        }
        Ok(result)
    }
}

fn truth(value: Value<'_>) -> Option<bool> {
    match value {
        Value::Bool(is_true) => Some(is_true),
        _ => None,
    }
}

fn negated(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Int(value) => Value::Int(value.wrapping_neg()),
        Value::Long(value) => Value::Long(value.wrapping_neg()),
        Value::Double(value) => Value::Double(-value),
        Value::Unknown | Value::Bool(_) | Value::Text(_) => Value::Unknown,
    }
}

/// Whether two values are equal. `IS NULL` is a comparison with an unknown value on the right: true for an unknown value, false
/// for any known one.
fn equal(left: Value<'_>, right: Value<'_>) -> Result<Option<bool>, Incomparable> {
    match (left, right) {
        (Value::Unknown, Value::Unknown) => Ok(Some(true)),
        (Value::Unknown, _) => Ok(None),
        (_, Value::Unknown) => Ok(Some(false)),
        _ => Ok(Some(compare(left, right)? == Ordering::Equal)),
    }
}

/// Compares two values by their order. The right side is not evaluated if the left value is unknown.
fn ordered<'a>(
    order: Order,
    left: Value<'a>,
    right: impl FnOnce() -> Result<Value<'a>, Incomparable>,
) -> Result<Option<bool>, Incomparable> {
    if matches!(left, Value::Unknown) {
        return Ok(None);
    }
    let ordering = match (left, right()?) {
        (_, Value::Unknown) => return Ok(None),
        (Value::Text(left), Value::Text(right)) => double(left)?.total_cmp(&double(right)?),
        (left, right) => compare(left, right)?,
    };
    Ok(Some(match order {
        Order::Less => ordering.is_lt(),
        Order::LessOrEqual => ordering.is_le(),
        Order::Greater => ordering.is_gt(),
        Order::GreaterOrEqual => ordering.is_ge(),
    }))
}

/// Compares two known values. Those of kinds that have nothing in common are unequal: the left one is less.
#[expect(
    clippy::cast_precision_loss,
    reason = "Java rounds a long that is compared with a double in the same way"
)]
pub(super) fn compare(left: Value<'_>, right: Value<'_>) -> Result<Ordering, Incomparable> {
    use Value::{Bool, Double, Int, Long, Text, Unknown};
    Ok(match (left, right) {
        (Bool(left), Bool(right)) => left.cmp(&right),
        (Int(left), Int(right)) => left.cmp(&right),
        (Long(left), Long(right)) => left.cmp(&right),
        (Int(left), Long(right)) => i64::from(left).cmp(&right),
        (Long(left), Int(right)) => left.cmp(&i64::from(right)),
        (Double(left), Double(right)) => left.total_cmp(&right),
        (Double(left), Int(right)) => left.total_cmp(&f64::from(right)),
        (Int(left), Double(right)) => f64::from(left).total_cmp(&right),
        (Double(left), Long(right)) => left.total_cmp(&(right as f64)),
        (Long(left), Double(right)) => (left as f64).total_cmp(&right),
        (Text(left), Text(right)) => left.cmp(right),
        (Text(left), Int(right)) => whole::<i32>(left)?.cmp(&right),
        (Int(left), Text(right)) => left.cmp(&whole(right)?),
        (Text(left), Long(right)) => whole::<i64>(left)?.cmp(&right),
        (Long(left), Text(right)) => left.cmp(&whole(right)?),
        (Text(left), Double(right)) => double(left)?.total_cmp(&right),
        (Double(left), Text(right)) => left.total_cmp(&double(right)?),
        (Text(left), Bool(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
        // RocketMQ fails here too: it reads a text as a truth value only if the text is on the left.
        (Bool(_), Text(_)) => return Err(Incomparable),
        (Bool(_), _) | (_, Bool(_)) | (Unknown, _) | (_, Unknown) => Ordering::Less,
    })
}

/// A whole number as Java's `Integer` and `Long` read it: no blanks, no point, a sign at most.
fn whole<T: std::str::FromStr>(text: &str) -> Result<T, Incomparable> {
    match text.len() <= NUMBER_LENGTH_MAX {
        true => text.parse().ok().ok_or(Incomparable),
        false => Err(Incomparable),
    }
}

/// A number as Java's `Double` reads it: blanks around it, an `f` or `d` at its end, `NaN`, `Infinity`.
fn double(text: &str) -> Result<f64, Incomparable> {
    let text = text.trim_matches(|c| c <= ' ');
    if text.len() > NUMBER_LENGTH_MAX {
        return Err(Incomparable);
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    match unsigned {
        "NaN" => return Ok(f64::NAN),
        "Infinity" if text.starts_with('-') => return Ok(f64::NEG_INFINITY),
        "Infinity" => return Ok(f64::INFINITY),
        _ => {}
    }
    // Rust also accepts names such as `inf` and `nan`, which Java refuses.
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return Err(Incomparable);
    }
    let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    digits.parse().ok().ok_or(Incomparable)
}
