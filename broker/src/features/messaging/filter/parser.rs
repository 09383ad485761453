//! Makes the nodes of an expression from its tokens. Each function is a level of precedence, from
//! `OR` down to a value.

use std::cmp::Ordering;

use super::evaluate::{Value, compare};
use super::lexer::{Lexer, Token, Word};
use super::{
    DEPTH_MAX, Expression, LENGTH_MAX, Literal, Names, Node, NodeId, OPERATORS_MAX, Order, Search,
    SyntaxError,
};

type Parsed = Result<NodeId, SyntaxError>;

struct Parser<'a> {
    lexer: Lexer<'a>,
    /// The next token and where it begins, if it was looked at and not taken yet.
    peeked: Option<(usize, Token<'a>)>,
    /// Where the last token that was taken begins.
    at: usize,
    nodes: Vec<Node>,
    /// For each node, how many levels of operators it has; 0 for a value.
    heights: Vec<usize>,
    names: Names,
    operators: usize,
    depth: usize,
}

pub(super) fn parse(text: &str) -> Result<Expression, SyntaxError> {
    let lexer = Lexer::new(text);
    if text.len() > LENGTH_MAX {
        let reason = format!(
            "an expression may have at most {LENGTH_MAX} bytes, this one has {}",
            text.len()
        );
        return Err(lexer.error(0, reason));
    }
    let mut parser = Parser {
        lexer,
        peeked: None,
        at: 0,
        nodes: Vec::new(),
        heights: Vec::new(),
        names: Names::default(),
        operators: 0,
        depth: 0,
    };
    let all = parser.any()?;
    let root = parser.condition(all)?;
    let (end, next) = parser.peek()?;
    let ignored = (next != Token::End).then(|| parser.lexer.shown(end));
    let Parser {
        nodes,
        names,
        operators,
        ..
    } = parser;
    Ok(Expression {
        nodes,
        root,
        names,
        operators,
        ignored,
    })
}

impl<'a> Parser<'a> {
    fn peek(&mut self) -> Result<(usize, Token<'a>), SyntaxError> {
        match self.peeked {
            Some(next) => Ok(next),
            None => {
                let next = self.lexer.next()?;
                self.peeked = Some(next);
                Ok(next)
            }
        }
    }

    fn take(&mut self) -> Result<Token<'a>, SyntaxError> {
        let (at, token) = self.peek()?;
        self.peeked = None;
        self.at = at;
        Ok(token)
    }

    /// Takes the next token if it is this one. Returns whether it was.
    fn takes(&mut self, token: Token<'_>) -> Result<bool, SyntaxError> {
        let is_next = self.peek()?.1 == token;
        if is_next {
            self.take()?;
        }
        Ok(is_next)
    }

    fn require(&mut self, token: Token<'_>, name: &str) -> Result<(), SyntaxError> {
        match self.takes(token)? {
            true => Ok(()),
            false => Err(self.unexpected(name)),
        }
    }

    /// The error for a next token that cannot stand there.
    fn unexpected(&mut self, wanted: &str) -> SyntaxError {
        let (at, token) = match self.peek() {
            Ok(next) => next,
            Err(error) => return error,
        };
        let found = match token {
            Token::End => "the end".to_owned(),
            _ => format!("{:?}", self.lexer.shown(at)),
        };
        self.lexer
            .error(at, format!("expected {wanted}, found {found}"))
    }

    fn refuse<T>(&self, reason: impl Into<String>) -> Result<T, SyntaxError> {
        Err(self.lexer.error(self.at, reason.into()))
    }

    fn leaf(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.heights.push(0);
        self.nodes.len() - 1
    }

    /// Adds an operator. The nodes in `over` are its operands.
    fn operator(&mut self, node: Node, over: &[NodeId]) -> Parsed {
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            return self.refuse(format!(
                "an expression may have at most {OPERATORS_MAX} operators; use IN for a long list \
                 of values"
            ));
        }
        let height = over.iter().map(|id| self.heights[*id]).max().unwrap_or(0) + 1;
        if height > DEPTH_MAX {
            return self.refuse(format!("operators are nested more than {DEPTH_MAX} deep"));
        }
        let id = self.leaf(node);
        self.heights[id] = height;
        Ok(id)
    }

    /// The node as a condition. Numbers and texts are refused, as they are neither true nor false.
    fn condition(&mut self, id: NodeId) -> Parsed {
        match &self.nodes[id] {
            Node::Property(_) => self.operator(Node::Condition(id), &[id]),
            _ if self.is_condition(id) => Ok(id),
            _ => {
                let said = self.said(id);
                self.refuse(format!("{said} is not a boolean expression"))
            }
        }
    }

    fn is_condition(&self, id: NodeId) -> bool {
        match &self.nodes[id] {
            Node::Literal(literal) => matches!(literal, Literal::Null | Literal::Bool(_)),
            Node::Property(_) | Node::Negate(_) => false,
            _ => true,
        }
    }

    /// What an error message calls a node.
    fn said(&self, id: NodeId) -> String {
        match &self.nodes[id] {
            Node::Literal(Literal::Null) => "NULL".to_owned(),
            Node::Literal(Literal::Bool(value)) => value.to_string().to_uppercase(),
            Node::Literal(Literal::Int(value)) => value.to_string(),
            Node::Literal(Literal::Long(value)) => value.to_string(),
            Node::Literal(Literal::Double(value)) => format!("{value:?}"),
            Node::Literal(Literal::Text(text)) => {
                format!("'{}'", text.chars().take(40).collect::<String>())
            }
            Node::Negate(_) => "a negative value".to_owned(),
            Node::Property(_) => "a property".to_owned(),
            _ => "a condition".to_owned(),
        }
    }

    /// `a OR b OR c`
    fn any(&mut self) -> Parsed {
        self.chain(Word::Or, Parser::all, Node::Any)
    }

    /// `a AND b AND c`
    fn all(&mut self) -> Parsed {
        self.chain(Word::And, Parser::equality, Node::All)
    }

    fn chain(
        &mut self,
        word: Word,
        part: impl Fn(&mut Self) -> Parsed,
        node: impl Fn(Vec<NodeId>) -> Node,
    ) -> Parsed {
        let first = part(self)?;
        let mut parts = Vec::new();
        while self.takes(Token::Word(word))? {
            let next = part(self)?;
            if parts.is_empty() {
                parts.push(self.condition(first)?);
            }
            let next = self.condition(next)?;
            parts.push(next);
        }
        if parts.is_empty() {
            return Ok(first);
        }
        let over = parts.clone();
        self.operator(node(parts), &over)
    }

    /// `a = b`, `a <> b`, `a IS NULL`, `a IS NOT NULL`
    fn equality(&mut self) -> Parsed {
        let mut left = self.comparison()?;
        loop {
            let not = match self.peek()?.1 {
                Token::Equal | Token::NotEqual => {
                    let not = self.take()? == Token::NotEqual;
                    let right = self.comparison()?;
                    self.check_equal(left, right)?;
                    left = self.operator(Node::Equal(left, right), &[left, right])?;
                    not
                }
                Token::Word(Word::Is) => {
                    self.take()?;
                    let not = self.takes(Token::Word(Word::Not))?;
                    self.require(Token::Word(Word::Null), "NULL")?;
                    let null = self.leaf(Node::Literal(Literal::Null));
                    left = self.operator(Node::Equal(left, null), &[left])?;
                    not
                }
                _ => return Ok(left),
            };
            if not {
                left = self.operator(Node::Not(left), &[left])?;
            }
        }
    }

    fn check_equal(&self, left: NodeId, right: NodeId) -> Result<(), SyntaxError> {
        let literal = |id: NodeId| match &self.nodes[id] {
            Node::Literal(literal) => Some(literal),
            _ => None,
        };
        let (of_left, of_right) = (literal(left), literal(right));
        if [of_left, of_right]
            .iter()
            .any(|side| matches!(side, Some(Literal::Null)))
        {
            return self.refuse("cannot compare with NULL: use IS NULL or IS NOT NULL");
        }
        if matches!(of_left, Some(Literal::Bool(_)))
            && matches!(of_right, Some(right) if !matches!(right, Literal::Bool(_)))
        {
            let (left, right) = (self.said(left), self.said(right));
            return self.refuse(format!("{left} cannot be compared with {right}"));
        }
        Ok(())
    }

    /// `a > b` and the like, `BETWEEN`, `IN`, `CONTAINS`, `STARTSWITH`, `ENDSWITH`
    fn comparison(&mut self) -> Parsed {
        let mut left = self.unary()?;
        loop {
            let order = match self.peek()?.1 {
                Token::Less => Order::Less,
                Token::LessOrEqual => Order::LessOrEqual,
                Token::Greater => Order::Greater,
                Token::GreaterOrEqual => Order::GreaterOrEqual,
                Token::Word(Word::Not) => {
                    self.take()?;
                    left = match self.named_comparison(left, true)? {
                        Some(node) => node,
                        None => {
                            let wanted = "BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH";
                            return Err(self.unexpected(wanted));
                        }
                    };
                    continue;
                }
                _ => match self.named_comparison(left, false)? {
                    Some(node) => {
                        left = node;
                        continue;
                    }
                    None => return Ok(left),
                },
            };
            self.take()?;
            let right = self.unary()?;
            self.check_ordered(left)?;
            self.check_ordered(right)?;
            left = self.operator(Node::Order(order, left, right), &[left, right])?;
        }
    }

    /// A comparison whose operator is a word; none if the next word is not such an operator.
    fn named_comparison(
        &mut self,
        value: NodeId,
        not: bool,
    ) -> Result<Option<NodeId>, SyntaxError> {
        let how = match self.peek()?.1 {
            Token::Word(Word::Between) => return self.between(value, not).map(Some),
            Token::Word(Word::In) => return self.list(value, not).map(Some),
            Token::Word(Word::Contains) => Search::Contains,
            Token::Word(Word::StartsWith) => Search::Starts,
            Token::Word(Word::EndsWith) => Search::Ends,
            _ => return Ok(None),
        };
        self.take()?;
        let node = Node::Search {
            how,
            value,
            text: self.text()?,
            not,
        };
        self.operator(node, &[value]).map(Some)
    }

    fn between(&mut self, value: NodeId, not: bool) -> Parsed {
        self.take()?;
        let low = self.unary()?;
        self.require(Token::Word(Word::And), "AND and the upper bound")?;
        let high = self.unary()?;
        for id in [value, low, high] {
            self.check_ordered(id)?;
        }
        // RocketMQ checks the limits of BETWEEN only, not those of NOT BETWEEN.
        if let (false, Node::Literal(lower), Node::Literal(upper)) =
            (not, &self.nodes[low], &self.nodes[high])
            && compare(Value::from(upper), Value::from(lower)) == Ok(Ordering::Less)
        {
            let (low, high) = (self.said(low), self.said(high));
            return self.refuse(format!(
                "BETWEEN takes the lower bound first: {low} is greater than {high}"
            ));
        }
        let node = Node::Between {
            value,
            low,
            high,
            not,
        };
        self.operator(node, &[value, low, high])
    }

    fn list(&mut self, value: NodeId, not: bool) -> Parsed {
        self.take()?;
        self.require(Token::Open, "( and strings in single quotes")?;
        let mut texts = vec![self.text()?];
        while self.takes(Token::Comma)? {
            texts.push(self.text()?);
        }
        self.require(Token::Close, ", or )")?;
        if !matches!(self.nodes[value], Node::Property(_)) {
            let said = self.said(value);
            return self.refuse(format!("IN takes a property, not {said}"));
        }
        texts.sort_unstable();
        let node = Node::In { value, texts, not };
        self.operator(node, &[value])
    }

    /// Refuses an operand that has no order. Numbers have one; properties and negated values may be
    /// numbers.
    fn check_ordered(&self, id: NodeId) -> Result<(), SyntaxError> {
        let is_text = matches!(self.nodes[id], Node::Literal(Literal::Text(_)));
        if !is_text && !self.is_condition(id) {
            return Ok(());
        }
        let said = self.said(id);
        self.refuse(format!(
            "{said} is not a number: <, <=, >, >= and BETWEEN compare only numbers"
        ))
    }

    /// `+a`, `-a`, `NOT a`: these bind more than any comparison.
    fn unary(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return self.refuse(format!(
                "operators and parentheses are nested more than {DEPTH_MAX} deep"
            ));
        }
        let node = match self.peek()?.1 {
            Token::Plus => {
                self.take()?;
                self.unary()
            }
            Token::Minus => {
                self.take()?;
                let value = self.unary()?;
                self.operator(Node::Negate(value), &[value])
            }
            Token::Word(Word::Not) => {
                self.take()?;
                let value = self.unary()?;
                let condition = self.condition(value)?;
                self.operator(Node::Not(condition), &[condition])
            }
            _ => self.primary(),
        };
        self.depth -= 1;
        node
    }

    fn primary(&mut self) -> Parsed {
        let literal = match self.peek()?.1 {
            Token::Open => {
                self.take()?;
                let inner = self.any()?;
                self.require(Token::Close, ")")?;
                return Ok(inner);
            }
            Token::Name(name) => {
                self.take()?;
                let number = self.names.number(name);
                return Ok(self.leaf(Node::Property(number)));
            }
            Token::Text(_) => Literal::Text(self.text()?),
            Token::Whole(digits) => {
                self.take()?;
                self.whole(digits)?
            }
            Token::Float(digits) => {
                self.take()?;
                self.float(digits)?
            }
            Token::Word(word @ (Word::True | Word::False | Word::Null)) => {
                self.take()?;
                match word {
                    Word::Null => Literal::Null,
                    word => Literal::Bool(word == Word::True),
                }
            }
            _ => return Err(self.unexpected("a property, a value or (")),
        };
        Ok(self.leaf(Node::Literal(literal)))
    }

    fn text(&mut self) -> Result<Box<str>, SyntaxError> {
        match self.peek()?.1 {
            Token::Text(quoted) => {
                self.take()?;
                Ok(quoted.replace("''", "'").into())
            }
            _ => Err(self.unexpected("a string in single quotes")),
        }
    }

    fn whole(&self, digits: &str) -> Result<Literal, SyntaxError> {
        let Ok(value) = digits.trim_end_matches(['l', 'L']).parse::<i64>() else {
            return self.refuse(format!("integer out of range: the maximum is {}", i64::MAX));
        };
        Ok(i32::try_from(value).map_or(Literal::Long(value), Literal::Int))
    }

    /// RocketMQ accepts only floating point numbers above zero.
    fn float(&self, digits: &str) -> Result<Literal, SyntaxError> {
        match digits.parse::<f64>() {
            Ok(value) if value > 0.0 && value.is_finite() => Ok(Literal::Double(value)),
            Ok(0.0) => {
                self.refuse("a floating-point number must be greater than zero; write zero as 0")
            }
            _ => self.refuse(format!(
                "floating-point number out of range: the maximum is {:e}",
                f64::MAX
            )),
        }
    }
}
