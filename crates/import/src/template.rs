//! Renders the subset of Go templates that patches commonly use. Anything else is an error.

mod collections;
mod functions;
mod syntax;
mod versions;

use ichor_api::config_patch::PATCH_LIMIT;

use self::functions::{is_truthy, print};
use self::syntax::{Keyword, Operand, Part, Pipeline};
use crate::placeholders::has_reference;
use crate::tree::{Node, plain, quoted};
use crate::variables::Variables;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("the template's syntax is invalid or not supported")]
    Syntax,
    #[error("the template function {0} is not supported with these arguments")]
    Function(String),
    #[error("the template field {0} has no value")]
    Missing(String),
    #[error(
        "the template function {0} receives an encrypted value or a secret manager's reference"
    )]
    Reference(String),
    #[error("the template prints a list, a map or an unset value")]
    Unprintable,
    #[error("the template stops with fail or required")]
    Failed,
    #[error("the template's result is too large")]
    TooLarge,
}

const MAX_VALUE_DEPTH: usize = 100;

type Result<T> = std::result::Result<T, TemplateError>;

pub fn render(text: &str, data: &Node, variables: &mut Variables) -> Result<String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let locals = vec![("$".to_owned(), data.clone())];
    let mut renderer = Renderer {
        variables,
        locals,
        output: String::new(),
        steps: 0,
    };
    renderer.run(&syntax::parse(text)?, data)?;
    Ok(renderer.output)
}

/// A loop that assigns to a variable can double its size or deepen it in each round.
fn is_too_large(value: &Node) -> bool {
    fn size(node: &Node, depth: usize) -> Option<usize> {
        node.children()
            .try_fold(1 + node.string().len(), |sum, (key, item)| {
                Some(sum + key.len() + size(item, depth.checked_sub(1)?)?)
            })
    }
    size(value, MAX_VALUE_DEPTH).is_none_or(|size| size > PATCH_LIMIT)
}

struct Renderer<'a> {
    variables: &'a mut Variables,
    locals: Vec<(String, Node)>,
    output: String,
    steps: usize,
}

impl Renderer<'_> {
    fn run(&mut self, parts: &[Part], dot: &Node) -> Result<()> {
        for part in parts {
            self.steps += 1;
            if self.steps.max(self.output.len()) > PATCH_LIMIT {
                return Err(TemplateError::TooLarge);
            }
            match part {
                Part::Text(text) => self.output.push_str(text),
                Part::Action(pipeline) => {
                    let value = self.evaluate(pipeline, dot)?;
                    if pipeline.declares.is_empty() {
                        self.output.push_str(print(&value)?);
                    }
                }
                Part::Block {
                    pipeline,
                    otherwise,
                    ..
                } if self.is_disabled_option(pipeline) => self.run(otherwise, dot)?,
                Part::Block {
                    keyword,
                    pipeline,
                    body,
                    otherwise,
                } => {
                    let outer = self.locals.len();
                    let value = self.evaluate(pipeline, dot)?;
                    match keyword {
                        _ if !is_truthy(&value) => self.run(otherwise, dot)?,
                        Keyword::If => self.run(body, dot)?,
                        Keyword::With => self.run(body, &value)?,
                        Keyword::Range if pipeline.assigns => return Err(TemplateError::Syntax),
                        Keyword::Range => self.range(value, &pipeline.declares, body)?,
                    }
                    self.locals.truncate(outer);
                }
            }
        }
        Ok(())
    }

    /// Whether a condition is only `env NAME`, and the user has set that variable to be empty.
    fn is_disabled_option(&self, pipeline: &Pipeline) -> bool {
        let [command] = pipeline.commands.as_slice() else {
            return false;
        };
        matches!(command.as_slice(), [Operand::Function(function), Operand::Literal(name)]
            if function == "env" && self.variables.is_empty(name.string()))
    }

    fn range(&mut self, value: Node, names: &[String], body: &[Part]) -> Result<()> {
        let items: Vec<(Node, Node)> = match value {
            Node::List(items) => (0..items.len()).map(plain).zip(items).collect(),
            Node::Map(mut fields) => {
                fields.sort_by(|a, b| a.0.cmp(&b.0));
                fields
                    .into_iter()
                    .map(|(key, item)| (quoted(key), item))
                    .collect()
            }
            _ => return Err(TemplateError::Function("range".to_owned())),
        };
        let outer = self.locals.len();
        for (key, item) in items {
            self.locals
                .extend(names.iter().rev().cloned().zip([item.clone(), key]));
            self.run(body, &item)?;
            self.locals.truncate(outer);
        }
        Ok(())
    }

    fn evaluate(&mut self, pipeline: &Pipeline, dot: &Node) -> Result<Node> {
        let mut piped = None;
        for command in &pipeline.commands {
            piped = Some(match command.as_slice() {
                [Operand::Function(name), operands @ ..] => {
                    self.call(name, operands, piped, dot)?
                }
                [operand] if piped.is_none() => self.operand(operand, dot)?,
                _ => return Err(TemplateError::Syntax),
            });
        }
        let value = piped.ok_or(TemplateError::Syntax)?;
        match (pipeline.declares.as_slice(), pipeline.assigns) {
            ([], _) => {}
            ([.., name], false) => self.locals.push((name.clone(), value.clone())),
            ([name], true) => {
                let local = self.locals.iter_mut().rfind(|(own, _)| own == name);
                local.ok_or(TemplateError::Syntax)?.1.clone_from(&value);
            }
            _ => return Err(TemplateError::Syntax),
        }
        Ok(value)
    }

    fn call(
        &mut self,
        name: &str,
        operands: &[Operand],
        piped: Option<Node>,
        dot: &Node,
    ) -> Result<Node> {
        let mut arguments = Vec::new();
        for operand in operands {
            let value = self.operand(operand, dot)?;
            if matches!((name, is_truthy(&value)), ("and", false) | ("or", true)) {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(piped);
        let result = functions::call(name, &arguments, self.variables)?;
        // After `b64enc`, for example, no later check would recognize the reference.
        let is_unresolved = |value: &Node| value.text().is_some_and(has_reference);
        if arguments.iter().any(is_unresolved) && !result.scalars().into_iter().any(has_reference) {
            return Err(TemplateError::Reference(name.to_owned()));
        }
        if is_too_large(&result) {
            return Err(TemplateError::TooLarge);
        }
        if matches!(result, Node::Scalar { plain: false, .. }) || name.starts_with("split") {
            // A value that is derived from a secret is secret too.
            let sensitivity = self.variables.sensitivity(&Node::List(arguments));
            for text in result.scalars() {
                self.variables.mark(text, sensitivity);
            }
        }
        Ok(result)
    }

    fn operand(&mut self, operand: &Operand, dot: &Node) -> Result<Node> {
        match operand {
            Operand::Literal(value) => Ok(value.clone()),
            Operand::Function(name) => self.call(name, &[], None, dot),
            Operand::Group(pipeline, path) => {
                let value = self.evaluate(pipeline, dot)?;
                value
                    .follow(path.split('.').skip(1))
                    .cloned()
                    .ok_or_else(|| TemplateError::Missing(path.clone()))
            }
            Operand::Field(path) => {
                let (variable, keys) = path.split_once('.').unwrap_or((path, ""));
                let local = self.locals.iter().rfind(|(name, _)| name == variable);
                let start = local
                    .map(|(_, value)| value)
                    .or(variable.is_empty().then_some(dot));
                start
                    .and_then(|start| start.follow(keys.split_terminator('.')))
                    .cloned()
                    .ok_or_else(|| TemplateError::Missing(path.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ichor_machine_config::yaml;

    use super::*;

    fn rendered(text: &str) -> Result<String> {
        let data = yaml::parse("{S: a.b, N: 0, F: false, Q: 'false', L: [x, z], M: {b: 2, a: 1}}")
            .unwrap();
        render(text, &data[0], &mut Variables::default())
    }

    #[test]
    fn supported_templates_render_as_in_go() {
        for (text, expected) in [
            (
                "a \n{{- .S -}}\n b {{/* it's }} */}}{{ `{{}}` }}",
                "aa.bb {{}}",
            ),
            (
                "{{if .F}}1{{else if .N}}2{{else if .Q}}3{{else}}4{{end}}5",
                "35",
            ),
            (
                "{{range $k, $v := .M}}{{$k}}={{$v}}{{$.N}} {{end}}",
                "a=10 b=20 ",
            ),
            ("{{range .L}}{{.}}{{end}}{{with .M}}{{.a}}{{end}}", "xz1"),
            (r#"{{if and (hasKey .M "c") .M.c}}1{{end}}"#, ""),
            (
                r#"{{$x := index .M "c" | default 7}}{{printf "%s/%d" .S $x | quote}}"#,
                r#""a.b/7""#,
            ),
            (
                r#"{{eq .S "b" "a.b"}} {{.S | splitList "." | first | upper}}"#,
                "true A",
            ),
            (
                r#"{{join "\n" .L | nindent 2}} {{b64enc .S}}"#,
                "\n  x\n  z YS5i",
            ),
        ] {
            assert_eq!(rendered(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_empty_variable_is_accepted_only_as_a_condition() {
        for (text, unresolved) in [
            ("{{if env `EMPTY`}}{{env `EMPTY`}}{{end}}", 0),
            ("{{if env `UNSET`}}{{end}}", 1),
            ("{{env `EMPTY`}}", 1),
        ] {
            let mut variables = Variables::new([("EMPTY".to_owned(), String::new())].into());
            assert_eq!(render(text, &Node::Null, &mut variables).as_deref(), Ok(""));
            assert_eq!(variables.unresolved.len(), unresolved, "{text}");
        }
    }

    #[test]
    fn other_templates_are_refused() {
        let (groups, blocks) = (
            format!("{{{{{}}}}}", "(".repeat(50_000)),
            "{{if 1}}".repeat(20_000),
        );
        for text in [
            "{{.X}}",
            "{{.L}}",
            "{{now}}",
            "{{if .S}}",
            "{{end}}",
            "{{.S",
            "{{}}",
            "{{not (.M).c}}",
            &groups,
            &blocks,
        ] {
            assert!(rendered(text).is_err(), "{text}");
        }
    }
}
