//! The findings that the user accepts with `--ignore-rule`.

use std::fmt;

use uo2cb_control::{CallFault, CallFaultError};

use super::fault::Fault;
use super::rules::Rule;

/// A rule that is ignored for all calls, or for those that match a pattern.
#[derive(Clone)]
pub struct IgnoredRule {
    rule: Rule,
    /// `CALLS:PATH`, and a call fault that matches these calls.
    calls: Option<(String, CallFault)>,
}

impl IgnoredRule {
    /// Parses `RULES` or `CALLS:PATH=RULES`, where commas separate the rules.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        const SYNTAX: &str = "expected RULES or CALLS:PATH=RULES, such as mkdir:node/*=leftovers";
        let (calls, names) = match text.rsplit_once('=') {
            Some((pattern, names)) => match format!("{pattern}=EIO").parse() {
                Ok(selection) => (Some((pattern.to_owned(), selection)), names),
                Err(CallFaultError::Syntax) => return Err(SYNTAX.into()),
                Err(error) => return Err(error.to_string()),
            },
            None if text.contains(':') => return Err(SYNTAX.into()),
            None => (None, text),
        };

        let mut list = Vec::new();
        for name in names.split(',') {
            let Some(rule) = Rule::ALL.into_iter().find(|rule| rule.name() == name) else {
                let known = Rule::ALL.map(Rule::name).join(", ");
                return Err(format!("unknown rule `{name}`; expected one of {known}"));
            };
            list.push(Self { rule, calls: calls.clone() });
        }
        Ok(list)
    }

    pub(super) fn has_pattern(&self) -> bool {
        self.calls.is_some()
    }

    /// Whether this accepts the findings of `rule` in the run with `fault`.
    pub(super) fn covers(&self, rule: Rule, fault: &Fault) -> bool {
        let Some((_, selection)) = &self.calls else { return rule == self.rule };
        let is_selected = |part: &Fault| selection.matches(&part.target.call, part.target.path.as_bytes());
        rule == self.rule && fault.parts().any(is_selected)
    }
}

impl fmt::Display for IgnoredRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((pattern, _)) = &self.calls {
            write!(f, "{pattern}=")?;
        }
        f.write_str(self.rule.name())
    }
}
