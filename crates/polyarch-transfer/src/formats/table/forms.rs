//! The note about a cell that does not fit the sum, set or list of its column. A node accepts such a value.

use polyarch_crdt::document::{Form, sums};
use serde_json::Value;

use super::cells::Typing;
use crate::text::quoted;

/// The declared form of a column.
#[derive(Debug, Clone)]
pub(super) struct ColumnForm {
    form: Option<Form>,
    is_noted: bool,
}

impl ColumnForm {
    pub(super) fn of(path: &str, typing: &Typing) -> Self {
        let form = typing.declarations.as_ref().and_then(|all| all.form(path)).cloned();
        Self { form, is_noted: false }
    }

    pub(super) fn is_array(&self) -> bool {
        matches!(self.form, Some(Form::Array(_)))
    }

    /// Prepares another pass over the table.
    pub(super) fn rewind(&mut self) {
        self.is_noted = false;
    }

    /// A note for the first value that does not fit.
    pub(super) fn note(&mut self, column: &str, line: u64, value: &Value) -> Option<String> {
        if self.is_noted || value.is_null() {
            return None;
        }
        let cause = match self.form {
            Some(Form::Sum) if sums::amount_of(value).is_none() => "is a sum, and needs a number",
            Some(Form::Array(_)) if !value.is_array() => "is a set or a list, and needs a JSON array",
            _ => return None,
        };
        self.is_noted = true;
        let found = quoted(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let column = quoted(column);
        Some(format!(
            "column {column} {cause}; line {line} is the first with another value, {found}, which is not converted"
        ))
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::document::Declarations;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_first_value_that_does_not_fit_is_noted() {
        let mut declarations = Declarations::NONE;
        let forms = [("/qty", "@sum"), ("/tags", "@set")];
        declarations.forms.extend(forms.map(|(pattern, form)| (pattern.parse().unwrap(), form.parse().unwrap())));
        let typing = Typing { declarations: Some(declarations), ..Typing::default() };
        for (path, fitting, other) in [("/qty", json!("1.50"), json!("many")), ("/tags", json!([]), json!(7))] {
            let mut form = ColumnForm::of(path, &typing);
            assert_eq!(form.note(path, 2, &fitting), None);
            assert_eq!(form.note(path, 3, &Value::Null), None);
            assert!(form.note(path, 4, &other).unwrap().contains("line 4"));
            assert_eq!(form.note(path, 5, &other), None);
        }
        assert_eq!(ColumnForm::of("/name", &typing).note("/name", 2, &json!("x")), None);
    }
}
