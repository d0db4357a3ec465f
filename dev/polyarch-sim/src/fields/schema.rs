//! The declarations that histories use, for the algebra and in the specification's own terms.

use polyarch_crdt::document::{Declarations, is_within};
use serde_json::Value;

/// Declared forms and required fields. In both, `*` stands for an element.
#[derive(Debug)]
pub(super) struct Schema {
    forms: &'static [(&'static str, &'static str)],
    required: &'static [&'static str],
}

const SHOP: [(&str, &str); 4] = [("/n", "@sum"), ("/tags", "@set"), ("/items", "@list:id"), ("/items/*/qty", "@sum")];
const WITH_ADDRESS: [(&str, &str); 5] = [SHOP[0], SHOP[1], SHOP[2], SHOP[3], ("/addr", "@whole")];

pub(super) static SCHEMAS: [Schema; 7] = [
    Schema { forms: &[], required: &[] },
    Schema { forms: &SHOP, required: &[] },
    Schema { forms: &[("/tags", "@set"), ("/items", "@list:sku")], required: &[] },
    Schema { forms: &WITH_ADDRESS, required: &[] },
    Schema { forms: &SHOP, required: &["/price", "/n", "/addr/city", "/items/*/id", "/items/*/note"] },
    Schema { forms: &SHOP, required: &["/addr", "/items/*/qty"] },
    Schema { forms: &WITH_ADDRESS, required: &["/addr", "/addr/city"] },
];

impl Schema {
    pub(super) fn declarations(&self) -> Declarations {
        let mut declarations = Declarations::NONE;
        declarations.required = self.required.iter().map(|member| (*member).to_owned()).collect();
        let parsed = |(pattern, form): &(&str, &str)| Some((pattern.parse().ok()?, form.parse().ok()?));
        declarations.forms = self.forms.iter().filter_map(parsed).collect();
        declarations
    }

    /// The declaration of a path, or the empty text.
    pub(super) fn form(&self, path: &str) -> &'static str {
        self.forms.iter().find(|(pattern, _)| *pattern == pattern_of(path)).map_or("", |(_, form)| form)
    }

    /// The names that an object at a path must have.
    pub(super) fn members(&self, path: &str) -> Vec<&'static str> {
        let split = self.required.iter().filter_map(|member| member.rsplit_once('/'));
        split.filter(|(object, _)| *object == pattern_of(path)).map(|(_, name)| name).collect()
    }

    /// Whether a value has an object without a required field.
    pub(super) fn lacks(&self, path: &str, value: &Value) -> bool {
        match value {
            _ if !self.required.iter().any(|member| is_within(member, &pattern_of(path))) => false,
            Value::Object(members) => {
                self.members(path).iter().any(|name| !members.contains_key(*name))
                    || members.iter().any(|(name, member)| self.lacks(&format!("{path}/{name}"), member))
            }
            Value::Array(items) => items.iter().any(|item| self.lacks(&format!("{path}/~[]"), item)),
            _ => false,
        }
    }
}

fn pattern_of(path: &str) -> String {
    path.split('/').map(|part| if part.starts_with("~[") { "*" } else { part }).collect::<Vec<_>>().join("/")
}
