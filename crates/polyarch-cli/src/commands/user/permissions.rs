//! The options that name a role, grants and groups.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use polyarch_client::{Access, Grant, Role};
use polyarch_model::api::controls::check_group;

use crate::terminal::{escaped, unescaped};

#[derive(Clone, Debug, Args)]
pub(super) struct Permissions {
    /// `operate` inspects nodes and manages links; `admin` may do everything
    #[arg(long, value_parser = role())]
    pub(super) role: Option<Role>,
    /// Read access to a keyspace, or to its keys with a prefix; repeatable. A keyspace that ends in `*` matches all names
    /// that start with it. In a prefix, \xNN is a byte
    #[arg(long, value_name = "KEYSPACE[:PREFIX]", value_parser = |text: &str| grant(Access::Read, text))]
    read: Vec<Grant>,
    /// Read and write access, in the same form
    #[arg(long, value_name = "KEYSPACE[:PREFIX]", value_parser = |text: &str| grant(Access::Write, text))]
    write: Vec<Grant>,
    /// A group, which guards can exempt; repeatable
    #[arg(long, value_name = "NAME", value_parser = |name: &str| check_group(name).map(|()| name.to_owned()))]
    pub(super) group: Vec<String>,
}

impl Permissions {
    pub(super) fn grants(self) -> Vec<Grant> {
        [self.read, self.write].concat()
    }
}

fn role() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(["operate", "admin"])
        .map(|name| if name == "admin" { Role::Admin } else { Role::Operate })
}

fn grant(access: Access, text: &str) -> Result<Grant, &'static str> {
    match text.split_once(':') {
        None => Ok(Grant::new(access, text, "")),
        // An unset shell variable must not grant the whole keyspace.
        Some((_, "")) => Err("the prefix is empty; omit the colon to name all keys"),
        Some((_, prefix)) if prefix.ends_with('*') => {
            Err(r"a prefix is not a pattern; omit the `*`, or write \x2a for a literal one")
        }
        Some((keyspace, prefix)) => {
            let prefix =
                unescaped(prefix.as_bytes()).ok_or(r"the prefix has an invalid escape; write \\ for a backslash")?;
            Ok(Grant::new(access, keyspace, prefix))
        }
    }
}

/// A grant in the form that the options accept.
pub(super) fn describe(grant: &Grant) -> String {
    let prefix = escaped(&grant.prefix).replace('*', r"\x2a");
    format!("{} {}{}{prefix}", grant.access.as_str(), grant.keyspace, if prefix.is_empty() { "" } else { ":" })
}
