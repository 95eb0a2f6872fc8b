//! Parses a Go template.

use super::Result;
use super::TemplateError::Syntax;
use crate::tree::{Node, plain, quoted};

const MAX_DEPTH: usize = 32;

pub enum Part {
    Text(String),
    Action(Pipeline),
    Block {
        keyword: Keyword,
        pipeline: Pipeline,
        body: Vec<Part>,
        otherwise: Vec<Part>,
    },
}

#[derive(Clone, Copy)]
pub enum Keyword {
    If,
    With,
    Range,
}

#[derive(Default)]
pub struct Pipeline {
    pub declares: Vec<String>,
    /// Whether the variable exists already, as in `$a = 1`.
    pub assigns: bool,
    pub commands: Vec<Vec<Operand>>,
}

pub enum Operand {
    Literal(Node),
    /// A path that starts with a dot or a variable.
    Field(String),
    Function(String),
    /// A pipeline in parentheses, and the path that follows it.
    Group(Pipeline, String),
}

/// What ended a sequence of parts.
#[derive(PartialEq)]
enum Terminator {
    Input,
    Else,
    End,
}

pub fn parse(text: &str) -> Result<Vec<Part>> {
    Parser(text).parts_until(Terminator::Input, 0)
}

/// The remaining input.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.0 = self.0.trim_start();
        self.0
            .strip_prefix(token)
            .inspect(|rest| self.0 = rest)
            .is_some()
    }

    fn until(&mut self, token: &str) -> Result<&'a str> {
        let (before, rest) = self.0.split_once(token).ok_or(Syntax)?;
        self.0 = rest;
        Ok(before)
    }

    fn next_word(&self) -> &'a str {
        let mut words = self
            .0
            .trim_start()
            .split(|c: char| !c.is_alphanumeric() && !"_.$".contains(c));
        words.next().unwrap_or_default()
    }

    fn eat_word(&mut self, word: &str) -> bool {
        self.next_word() == word && self.eat(word)
    }

    fn close(&mut self) -> Result<()> {
        if self.eat("-}}") {
            self.0 = self.0.trim_start();
        } else if !self.eat("}}") {
            return Err(Syntax);
        }
        Ok(())
    }

    fn parts_until(&mut self, expected: Terminator, depth: usize) -> Result<Vec<Part>> {
        let (parts, terminator) = self.parts(depth)?;
        (terminator == expected).then_some(parts).ok_or(Syntax)
    }

    fn parts(&mut self, depth: usize) -> Result<(Vec<Part>, Terminator)> {
        let mut parts = Vec::new();
        while let Ok(mut text) = self.until("{{") {
            if let Some(rest) = self.0.strip_prefix('-')
                && rest.starts_with(char::is_whitespace)
            {
                (text, self.0) = (text.trim_end(), rest);
            }
            parts.push(Part::Text(text.to_owned()));
            if self.eat_word("else") {
                return Ok((parts, Terminator::Else));
            } else if self.eat_word("end") {
                self.close()?;
                return Ok((parts, Terminator::End));
            } else if self.eat("/*") {
                self.until("*/")?;
                self.close()?;
            } else if let Some(block) = self.block(depth + 1)? {
                parts.push(block);
            } else {
                parts.push(Part::Action(self.pipeline(depth)?));
                self.close()?;
            }
        }
        parts.push(Part::Text(self.0.to_owned()));
        Ok((parts, Terminator::Input))
    }

    fn block(&mut self, depth: usize) -> Result<Option<Part>> {
        let keywords = [
            ("if", Keyword::If),
            ("with", Keyword::With),
            ("range", Keyword::Range),
        ];
        let Some((_, keyword)) = keywords.into_iter().find(|(word, _)| self.eat_word(word)) else {
            return Ok(None);
        };
        let pipeline = self.pipeline(depth)?;
        self.close()?;
        let (body, terminator) = self.parts(depth)?;
        let otherwise = match terminator {
            Terminator::Input => return Err(Syntax),
            Terminator::End => Vec::new(),
            Terminator::Else if self.close().is_ok() => self.parts_until(Terminator::End, depth)?,
            Terminator::Else => vec![self.block(depth + 1)?.ok_or(Syntax)?],
        };
        Ok(Some(Part::Block {
            keyword,
            pipeline,
            body,
            otherwise,
        }))
    }

    fn pipeline(&mut self, depth: usize) -> Result<Pipeline> {
        if depth > MAX_DEPTH {
            return Err(Syntax);
        }
        let (mut pipeline, mut command) = (Pipeline::default(), Vec::new());
        loop {
            if let Some(operand) = self.operand(depth)? {
                command.push(operand);
            } else if let Some(token) = [",", ":=", "="].into_iter().find(|token| self.eat(token)) {
                pipeline.assigns = token == "=";
                match command.pop() {
                    Some(Operand::Field(name)) if name.starts_with('$') => {
                        pipeline.declares.push(name);
                    }
                    _ => return Err(Syntax),
                }
            } else {
                pipeline.commands.push(std::mem::take(&mut command));
                if !self.eat("|") {
                    return Ok(pipeline);
                }
            }
        }
    }

    fn operand(&mut self, depth: usize) -> Result<Option<Operand>> {
        if self.eat("(") {
            let group = self.pipeline(depth + 1)?;
            if !self.eat(")") {
                return Err(Syntax);
            }
            let path = if self.0.starts_with('.') {
                self.next_word()
            } else {
                ""
            };
            self.eat(path);
            return Ok(Some(Operand::Group(group, path.to_owned())));
        }
        if self.eat("`") {
            return Ok(Some(Operand::Literal(quoted(self.until("`")?))));
        }
        if self.0.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.0).into_iter::<String>();
            let text = strings.next().ok_or(Syntax)?.map_err(|_| Syntax)?;
            self.0 = &self.0[strings.byte_offset()..];
            return Ok(Some(Operand::Literal(quoted(text))));
        }
        let is_negative = self
            .0
            .strip_prefix('-')
            .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        if is_negative {
            self.eat("-");
            let digits = self.next_word();
            self.eat(digits);
            return Ok(Some(Operand::Literal(plain(format!("-{digits}")))));
        }
        let word = self.next_word();
        self.eat(word);
        Ok(word.chars().next().map(|first| match (first, word) {
            ('.' | '$', _) => Operand::Field(word.to_owned()),
            ('0'..='9', _) | (_, "true" | "false") => Operand::Literal(plain(word)),
            _ => Operand::Function(word.to_owned()),
        }))
    }
}
