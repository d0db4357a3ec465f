//! The request that writes keys.

use polyarch_protocol::commit::Commit;
use polyarch_protocol::edit::Edit;

/// Edits that take effect atomically.
pub(crate) struct Batch {
    content: Content,
    /// The purpose of a write that is recorded in the audit trail.
    pub(crate) audit_note: Option<String>,
}

/// A commit for every batch would cost plain writes an allocation, or without its box enlarge every request.
enum Content {
    Edits(Vec<Edit>),
    Commit(Box<Commit>),
}

impl Batch {
    pub(crate) fn of_edits(edits: Vec<Edit>) -> Self {
        Self { content: Content::Edits(edits), audit_note: None }
    }

    pub(crate) fn of_commit(commit: Box<Commit>, audit_note: Option<String>) -> Self {
        Self { content: Content::Commit(commit), audit_note }
    }

    pub(crate) fn edits(&self) -> &[Edit] {
        match &self.content {
            Content::Edits(edits) => edits,
            Content::Commit(commit) => &commit.edits,
        }
    }

    /// The commit with the conditions, expiries, write concern and idempotency key. `None` for plain edits.
    pub(crate) fn commit(&self) -> Option<&Commit> {
        if let Content::Commit(commit) = &self.content { Some(commit) } else { None }
    }

    pub(crate) fn commit_mut(&mut self) -> Option<&mut Commit> {
        if let Content::Commit(commit) = &mut self.content { Some(commit) } else { None }
    }

    pub(crate) fn into_edits(self) -> Vec<Edit> {
        match self.content {
            Content::Edits(edits) => edits,
            Content::Commit(commit) => commit.edits,
        }
    }

    pub(crate) fn into_commit(self) -> Commit {
        match self.content {
            Content::Edits(edits) => edits.into(),
            Content::Commit(commit) => *commit,
        }
    }
}
