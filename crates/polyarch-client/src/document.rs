//! Operations on documents, sets and counters.

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{self, FieldEdit};
use polyarch_crdt::merge::{Candidate, FieldMerge, Merged};
use polyarch_model::api::documents::OpenConflict;
use polyarch_model::api::edit::{Action, Edit, Explanation};
use polyarch_model::api::{Admin, FieldRulesView, Read, Report, Response, SiblingView, Supersede, Written};
use polyarch_model::cluster::catalog::FieldRules;
use serde_json::Value;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;
use crate::filter::pointer;
use crate::record::Record;

/// # Untyped documents
///
/// Operations on documents (`doc` keyspaces). [`Client::documents`] provides a typed interface.
impl Client {
    /// Reads a document, applies `change`, and writes only the fields that changed. Returns `None` if no field changed.
    ///
    /// `change` receives `null` if the document does not exist. Concurrent changes to other fields are kept, so the
    /// call needs no retry loop. The keyspace's merge rules apply to concurrent changes of the same field. A field
    /// that `change` leaves equal is not written, so its conflict stays open: [`Client::resolve`] can confirm a value.
    ///
    /// # Errors
    /// As [`Client::get`] and [`Client::put`]. [`Refusal::Document`] if the result is nested too deeply or is missing
    /// a required field. [`Refusal::Outdated`] if an object that `change` edits was deleted after the read.
    /// [`Error::OpenConflict`] if a changed field has an open conflict.
    pub async fn update(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut Value),
    ) -> Result<Option<Written>, Error> {
        let (record, context) = self.get_with_context(keyspace, key.as_ref()).await?;
        let text = record.as_ref().and_then(|record| record.single_value().ok());
        let before = text.map_or(Ok(Value::Null), |text| document::parse(text)).map_err(|error| invalid(&error))?;
        let mut after = before.clone();
        change(&mut after);
        if let Some(record) = &record {
            check_conflicts(keyspace, key.as_ref(), record.conflicts(), &before, &after)?;
        }
        // The context of an absent key makes the first changes of a sum add up.
        let shown = context.map_or(Supersede::Nothing, Supersede::Shown);
        self.write_difference(keyspace, key.as_ref(), &before, &after, shown).await
    }

    /// Writes the fields in which `after` differs from `before`. Returns `None` if there are none.
    async fn write_difference(
        &self,
        keyspace: &str,
        key: &[u8],
        before: &Value,
        after: &Value,
        supersede: Supersede,
    ) -> Result<Option<Written>, Error> {
        let edits = document::difference(before, after).map_err(|error| invalid(&error))?;
        if edits.is_empty() {
            return Ok(None);
        }
        let key = Bytes::copy_from_slice(key);
        let edit = Edit { keyspace: keyspace.to_owned(), key, action: Action::SetFields(edits), supersede };
        self.batch().edit(edit).retried().commit().await.map(Some)
    }

    /// Applies a JSON merge patch (RFC 7396) to a document: each member sets a field, and `null` removes a field.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn patch(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        patch: impl Into<Bytes>,
    ) -> Result<Written, Error> {
        self.edit(keyspace, key.as_ref(), Action::Patch(patch.into()), Supersede::Held).await
    }

    /// Sets one field of a document and replaces all of its siblings on the node. `None` removes the field. `path` is a
    /// JSON Pointer, such as `/address/city`, or the name of a top-level member. For a sum, this is a stocktake:
    /// changes that the node has not received add to it.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn set_field(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        path: &str,
        value: Option<&Value>,
    ) -> Result<Written, Error> {
        self.edit(keyspace, key.as_ref(), setting(path, value), Supersede::Held).await
    }

    /// Adds `amount`, which may be negative, to a field that is declared as `@sum`. An absent field counts as 0.
    ///
    /// Each addition counts exactly once, as an exact decimal. [`Client::set_field`] sets the number as a stocktake. `path`
    /// names an element of a list by its id, as [`ArrayForm::element`](crate::ArrayForm::element) does.
    ///
    /// ```no_run
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// client.add_to_field("shop", "product/7", "/stock", -1).await?;
    /// client.add_to_field("shop", "order/3", r#"/items/~[id]"a"/price"#, 0.1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::increment`]. [`Refusal::Document`] if the field is not a sum, or the amount is not a finite number.
    pub async fn add_to_field(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        path: &str,
        amount: impl Into<Value>,
    ) -> Result<Written, Error> {
        self.edit(keyspace, key.as_ref(), adding(path, &amount.into()), Supersede::Held).await
    }

    /// Explains the current value of a key: the writer and timestamp of each field, its concurrent values, and the
    /// merge rule that was applied.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn explain(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Explanation, Error> {
        let (keyspace, key) = (keyspace.to_owned(), Bytes::copy_from_slice(key.as_ref()));
        let explained = |response| match response {
            Response::Explained(explanation) => Some(*explanation),
            _ => None,
        };
        self.call(Read::Explain { keyspace, key }, explained).await
    }

    /// Returns the merge rules of a `doc` keyspace.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn field_rules(&self, keyspace: &str) -> Result<FieldRulesView, Error> {
        let rules = |response| match response {
            Response::FieldRules(rules) => Some(*rules),
            _ => None,
        };
        self.call(Read::FieldRules { keyspace: keyspace.to_owned() }, rules).await
    }

    /// Replaces all merge rules of a `doc` keyspace, so assignments that `rules` does not have are removed.
    /// [`Client::add_field_rule`] keeps them. Requires the role `admin`.
    ///
    /// The node first checks each rule for convergence, using generated values and values from the keyspace.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::FieldRules`] if a rule is invalid, and [`Refusal::Unlawful`] with a
    /// counterexample if a custom rule fails the rule check.
    pub async fn set_field_rules(&self, keyspace: &str, rules: FieldRules) -> Result<Written, Error> {
        self.call(Admin::SetFieldRules { keyspace: keyspace.to_owned(), rules }, written).await
    }

    /// Checks a merge rule for convergence, using generated values and, optionally, values from a keyspace.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::Unlawful`] with a counterexample if the rule fails the check.
    pub async fn check_merge_rule(&self, rule: &str, keyspace: Option<&str>) -> Result<(), Error> {
        let done = |response| matches!(response, Response::Done).then_some(());
        self.call(Report::CheckMergeRule { rule: rule.to_owned(), keyspace: keyspace.map(str::to_owned) }, done).await
    }
}

/// # Sets and counters
impl Client {
    /// Adds elements to a set. An add wins over a concurrent remove. [`Client::get`] returns one value for each
    /// element.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn add<E: Into<Bytes>>(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Result<Written, Error> {
        let elements = elements.into_iter().map(Into::into).collect();
        self.edit(keyspace, key.as_ref(), Action::Add(elements), Supersede::Held).await
    }

    /// Removes elements from a set.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn remove<E: Into<Bytes>>(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Result<Written, Error> {
        let elements = elements.into_iter().map(Into::into).collect();
        self.edit(keyspace, key.as_ref(), Action::Remove(elements), Supersede::Held).await
    }

    /// Adds `amount`, which may be negative, to a counter. Each increment counts exactly once, whichever node accepts
    /// it.
    ///
    /// A put sets a counter, and a delete resets it. Increments that their node had not yet received are kept.
    ///
    /// # Errors
    /// As [`Client::put`]. The client retries a lost increment safely until the deadline. After
    /// [`Error::OutcomeUnknown`], the increment may have been applied, and another call may count twice.
    pub async fn increment(&self, keyspace: &str, key: impl AsRef<[u8]>, amount: i64) -> Result<Written, Error> {
        self.edit(keyspace, key.as_ref(), Action::Increment(amount), Supersede::Held).await
    }

    /// Reads a counter. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// As [`Client::get`]. In a keyspace of another kind, [`Error::NotACounter`] if the value is not a decimal integer, and
    /// [`Error::MultipleValues`] if the key has several values.
    pub async fn counter(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Option<i128>, Error> {
        let Some(record) = self.get(keyspace, key.as_ref()).await? else { return Ok(None) };
        match str::from_utf8(record.single_value()?).ok().and_then(|text| text.parse().ok()) {
            None => {
                Err(Error::NotACounter { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()) })
            }
            total => Ok(total),
        }
    }

    pub(crate) async fn edit(
        &self,
        keyspace: &str,
        key: &[u8],
        action: Action,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        let edit = Edit { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), action, supersede };
        self.batch().edit(edit).commit().await
    }
}

/// Client-side merging of opaque values (`mv` keyspaces).
impl Record {
    /// Applies a merge rule to the siblings. Returns `None` if the rule does not merge them.
    ///
    /// Each sibling is parsed as JSON, or treated as a string if it is not JSON. Nothing is written: to resolve the
    /// conflict, pass the result to [`Client::put_with`] with [`Record::shown`].
    ///
    /// For a built-in rule, use `MergeRules::default().rule("union")`, or `find("prefer:3,1")` for a rule with
    /// arguments.
    pub fn merged(&self, rule: &dyn FieldMerge) -> Option<Value> {
        let candidate = |s: &SiblingView| Candidate { value: document::read(&s.value), dot: s.dot, hlc: s.hlc };
        let candidates: Vec<Candidate> = self.siblings().iter().map(candidate).collect();
        match Merged::of_candidates("", &candidates, None) {
            Merged::Agreed(value) | Merged::Merged(value) => Some(value),
            // Unlike a field of a document, a register can get a new object.
            Merged::Kept(_) => rule.merge("", &candidates),
        }
    }
}

pub(crate) fn setting(path: &str, value: Option<&Value>) -> Action {
    Action::SetFields(vec![FieldEdit { path: FieldPath::from(&*field_pointer(path)), put: value.map(document::text) }])
}

pub(crate) fn adding(path: &str, amount: &Value) -> Action {
    Action::SetFields(vec![addition(path, amount)])
}

pub(crate) fn addition(path: &str, amount: &Value) -> FieldEdit {
    let path = document::sums::totals_field(&field_pointer(path));
    FieldEdit { path, put: Some(document::text(amount)) }
}

/// Rejects a change of a field with an open conflict. Its write would replace values that the caller has not seen.
pub(crate) fn check_conflicts(
    keyspace: &str,
    key: &[u8],
    open: &[OpenConflict],
    before: &Value,
    after: &Value,
) -> Result<(), Error> {
    let changed = open.iter().filter(|conflict| differs_at(before, after, &conflict.path));
    let paths: Vec<String> = changed.map(|conflict| conflict.path.as_str().to_owned()).collect();
    if paths.is_empty() {
        return Ok(());
    }
    Err(Error::OpenConflict { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), paths })
}

/// Whether two documents differ at a path, or else at the innermost value above it that `before` has.
fn differs_at(before: &Value, after: &Value, path: &FieldPath) -> bool {
    let mut paths = std::iter::once(path.as_str()).chain(path.ancestors());
    let path = paths.find(|path| document::member_at(before, path).is_some()).unwrap_or_default();
    document::member_at(before, path) != document::member_at(after, path)
}

/// A name with a dot stays as it is, and the node rejects it: the caller may mean a nested field.
pub(crate) fn field_pointer(path: &str) -> String {
    if path.contains('.') { path.to_owned() } else { pointer(path) }
}

fn invalid(error: &document::DocumentError) -> Error {
    Error::Refused(error.clone().into())
}
