//! The keys with the most conflicts, counted in bounded memory.

use bytes::Bytes;
use polyarch_model::api::conflict_rate::HotKey;
use polyarch_model::limits::wire::HOT_KEYS_MAX;

/// A longer key is not counted, because each keyspace has two of these lists.
const KEY_BYTES_MAX: usize = 1_024;

/// Counts keys with Space-Saving (Metwally, Agrawal, El Abbadi, *Efficient Computation of Frequent and Top-k Elements
/// in Data Streams*, 2005): a new key replaces the key with the lowest count, and inherits that count. Every key with a
/// share above 1 / [`HOT_KEYS_MAX`] is therefore in the list, and each count has a known maximum error.
#[derive(Debug, Clone, Default)]
pub(super) struct HotKeys {
    keys: Vec<Counted>,
}

#[derive(Debug, Clone)]
struct Counted {
    key: Bytes,
    count: u64,
    /// The count that the key inherited.
    inherited: u64,
}

impl HotKeys {
    pub(super) fn note(&mut self, key: Bytes, conflicts: u64) {
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        if let Some(counted) = self.keys.iter_mut().find(|counted| counted.key == key) {
            counted.count += conflicts;
            return;
        }
        if self.keys.len() < HOT_KEYS_MAX {
            return self.keys.push(Counted { key, count: conflicts, inherited: 0 });
        }
        if let Some(least) = self.keys.iter_mut().min_by_key(|counted| counted.count) {
            *least = Counted { key, count: least.count + conflicts, inherited: least.count };
        }
    }

    /// The keys with the lower bounds of their counts, in descending order.
    pub(super) fn most(&self) -> Vec<HotKey> {
        let at_least = |counted: &Counted| counted.count - counted.inherited;
        let hot = |counted: &Counted| HotKey { key: counted.key.clone(), conflicts: at_least(counted) };
        let mut keys: Vec<HotKey> = self.keys.iter().map(hot).collect();
        keys.sort_by(|one, other| other.conflicts.cmp(&one.conflicts).then_with(|| one.key.cmp(&other.key)));
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noted(keys: impl IntoIterator<Item = String>) -> Vec<HotKey> {
        let mut hot = HotKeys::default();
        keys.into_iter().for_each(|key| hot.note(key.into(), 1));
        hot.most()
    }

    #[test]
    fn a_hot_key_is_found_among_any_number_of_others() {
        let keys = (0..1_000).map(|number| if number % 2 == 0 { "hot".to_owned() } else { format!("k{number}") });
        let most = noted(keys);
        assert_eq!((most.len(), &most[0].key[..], most[0].conflicts), (HOT_KEYS_MAX, &b"hot"[..], 500));
        assert!(most[1..].iter().all(|other| other.conflicts == 1), "what was taken over is nobody's: {most:?}");
    }

    #[test]
    fn a_key_that_becomes_hot_late_is_found_and_not_overcounted() {
        let keys = (0..1_000).map(|number| if number < 800 { format!("k{}", number % 100) } else { "late".to_owned() });
        let most = noted(keys);
        assert_eq!((&most[0].key[..], most[0].conflicts), (&b"late"[..], 200));
    }

    #[test]
    fn a_key_that_is_too_long_is_not_counted() {
        assert_eq!(noted(["k".repeat(KEY_BYTES_MAX + 1)]), []);
    }
}
