//! Script commands between two members, with a hash instead of their text.

use bytes::Bytes;

use super::Prepared;
use crate::Invocation;

impl Invocation {
    /// The text that this [prepared](Self::prepare_script) command brings for its run.
    pub fn script_text(&self) -> Option<&Bytes> {
        let Prepared::Run { cached, .. } = self.context.script.as_deref()? else { return None };
        if self.names_script() { cached.as_ref() } else { self.arguments().all.get(1) }
    }

    /// The hash that has replaced the text.
    pub fn script_hash(&self) -> Option<[u8; 32]> {
        let Prepared::Hashed { hash, .. } = self.context.script.as_deref()? else { return None };
        Some(*hash)
    }

    /// Replaces the [text](Self::script_text). The command cannot run until that is restored.
    pub fn replace_script_text(&mut self, hash: [u8; 32]) {
        let Some(Prepared::Run { is_read_only, grants, .. }) = self.context.script.as_deref() else { return };
        let hashed = Prepared::Hashed { hash, is_read_only: *is_read_only, grants: grants.clone() };
        self.context.script = Some(Box::new(hashed));
        if !self.names_script() {
            self.set_argument(1, Bytes::new());
        }
    }

    /// Reverses [`Self::replace_script_text`].
    pub fn restore_script_text(&mut self, text: Bytes) {
        let Some(Prepared::Hashed { is_read_only, grants, .. }) = self.context.script.as_deref() else { return };
        let cached = self.names_script().then(|| text.clone());
        let run = Prepared::Run { cached, is_read_only: *is_read_only, grants: grants.clone() };
        self.context.script = Some(Box::new(run));
        if !self.names_script() {
            self.set_argument(1, text);
        }
    }

    /// Whether the first argument is the name of a script instead of its text.
    fn names_script(&self) -> bool {
        self.spec().name.starts_with("evalsha")
    }
}
