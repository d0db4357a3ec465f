//! Texts in which `{name}` stands for a claim of a JWT, the grants that are made of them, and conditions on claims.

use polyarch_model::api::users::{Access, Grant};
use polyarch_model::cluster::catalog::is_keyspace_name;

/// A text with claims, such as `{org}/teams/{team}/`.
pub(crate) struct ClaimTemplate {
    /// The text before the first claim.
    pub(crate) start: String,
    /// The name of each claim, and the text that follows it.
    pub(crate) claims: Vec<(String, String)>,
}

/// `KEYSPACE[:PREFIX]`, with claims in the prefix.
///
/// A separator follows each claim. Values with a separator grant nothing, so no value's prefix begins with another's.
pub(crate) struct GrantTemplate {
    access: Access,
    keyspace: String,
    pub(crate) prefix: ClaimTemplate,
}

/// `CLAIM=VALUE` or `CLAIM!=VALUE`.
pub(crate) struct RequiredClaim {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) is_negated: bool,
}

impl RequiredClaim {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "write CLAIM=VALUE or CLAIM!=VALUE, without quotes or spaces around the parts";
        let (left, value) = text.split_once('=').ok_or(FORM)?;
        let name = left.strip_suffix('!').unwrap_or(left);
        // With `!=`, a stray character in the value would admit every token.
        let is_mistaken = |part: &str| part.is_empty() || part != part.trim() || part.starts_with(['=', '"', '\'']);
        if is_mistaken(name) || is_mistaken(value) {
            return Err(FORM);
        }
        Ok(Self { name: name.to_owned(), value: value.to_owned(), is_negated: left.ends_with('!') })
    }
}

impl ClaimTemplate {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        const UNPAIRED: &str = "write a claim as `{name}`, and use braces for nothing else";
        let mut parts = text.split('{');
        let start = parts.next().unwrap_or_default();
        if start.contains('}') {
            return Err(UNPAIRED);
        }
        let mut claims = Vec::new();
        for part in parts {
            let (name, following) = part.split_once('}').ok_or(UNPAIRED)?;
            if name.is_empty() || name != name.trim() || following.contains('}') {
                return Err(UNPAIRED);
            }
            claims.push((name.to_owned(), following.to_owned()));
        }
        Ok(Self { start: start.to_owned(), claims })
    }

    /// The text with `{}` for each claim.
    pub(super) fn shape(&self) -> String {
        self.claims.iter().fold(self.start.clone(), |shape, (_, following)| shape + "{}" + following)
    }
}

impl GrantTemplate {
    pub(super) fn parse(access: Access, text: &str) -> Result<Self, &'static str> {
        let (keyspace, prefix) = match text.split_once(':') {
            Some((_, "")) => return Err("the prefix is empty; omit the colon to name all keys"),
            Some(parts) => parts,
            None => (text, ""),
        };
        if keyspace != "*" && !is_keyspace_name(keyspace.strip_suffix('*').unwrap_or(keyspace)) {
            return Err("write KEYSPACE or KEYSPACE:PREFIX, with claims only in the prefix");
        }
        let prefix = ClaimTemplate::parse(prefix)?;
        if text.contains('\\') || prefix.shape().ends_with('*') {
            return Err("a prefix is not a pattern, and has no escapes");
        }
        let is_separated = |following: &String| following.starts_with(|next: char| next.is_ascii_punctuation());
        if !prefix.claims.iter().all(|(_, following)| is_separated(following)) {
            return Err("put a separator such as `/` after each claim, or team `a` would reach the keys of team `ab`");
        }
        Ok(Self { access, keyspace: keyspace.to_owned(), prefix })
    }

    pub(crate) fn separators(&self) -> impl Iterator<Item = char> {
        self.prefix.claims.iter().filter_map(|(_, following)| following.chars().next())
    }

    pub(crate) fn grant(&self, prefix: String) -> Grant {
        Grant::new(self.access, &self.keyspace, prefix)
    }

    /// Whether a claim of one template can spell the fixed text of the other, as with `{team}/` and `shared/`, or
    /// a claim of another kind, as with `{team}/` and `{sub}/`. One claim for reading and one for writing can be of one kind.
    pub(super) fn collides_with(&self, other: &Self) -> bool {
        let includes = |one: &Self, other: &Self| one.grant(String::new()).applies(&other.keyspace, Access::Read);
        let own_shape = self.prefix.shape();
        let other_shape = other.prefix.shape();
        let difference = own_shape.chars().zip(other_shape.chars()).find(|(own, other)| own != other);
        let is_other_kind = |((own, _), (theirs, _)): (&(String, String), &(String, String))| {
            own != theirs && (self.access == other.access || own == "sub" || theirs == "sub")
        };
        let collides = match difference {
            Some(pair) => matches!(pair, ('{', _) | (_, '{')),
            None => self.prefix.claims.iter().zip(&other.prefix.claims).any(is_other_kind),
        };
        collides && (includes(self, other) || includes(other, self))
    }
}
