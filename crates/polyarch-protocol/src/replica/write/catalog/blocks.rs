//! Blocked holders of JWTs. A block is a key with an empty value, so it survives a concurrent removal.

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision};

/// Each write to the system keyspace reads all blocks.
const BLOCKS_MAX: usize = 4_096;
const SUBJECT_BYTES_MAX: usize = 250;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn set_blocked(&mut self, login: &str, is_blocked: bool) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let subject = login.strip_prefix("jwt:").unwrap_or_default();
        if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) || subject.contains(char::is_control) {
            return Err(RequestError::NotAJwtHolder.into());
        }
        let blocked = self.view.catalog.schema().blocked();
        let key = Bytes::from(format!("blocked/{login}"));
        match (blocked.contains(login), is_blocked) {
            (false, false) => Err(RequestError::NotBlocked { login: login.to_owned() }.into()),
            (true, false) => Ok(Decision::write(self.system_deletes([key])?)),
            (false, true) if blocked.len() >= BLOCKS_MAX => Err(RequestError::TooManyBlocks { max: BLOCKS_MAX }.into()),
            (_, true) => Ok(Decision::write(vec![Change {
                keyspace: KeyspaceId::SYSTEM,
                supersedes: self.held(&key)?,
                key,
                field: FieldPath::opaque(),
                effect: Effect::Put(Bytes::new()),
            }])),
        }
    }
}
