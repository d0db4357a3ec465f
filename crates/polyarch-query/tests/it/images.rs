//! Indexes that are loaded from their cached form.

use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_model::model::index::index_paths;
use polyarch_query::{Index, IndexImage, Indexer, Source};

use super::documents::{Documents, owned};
use super::properties::{generator_of, seeded_generator};

fn blocks(index: &Index) -> Vec<Vec<u8>> {
    let mut image = IndexImage::default();
    while image.copy_step(index) {}
    let mut blocks = Vec::new();
    let written = image.write_blocks(|block| {
        blocks.push(block.to_vec());
        Ok::<(), ()>(())
    });
    written.map(|()| blocks).unwrap()
}

#[test]
fn a_loaded_index_with_the_later_keys_equals_a_new_one() {
    let documents = Documents::new();
    let mut generator = seeded_generator();
    generator.populate(&documents);
    for _ in 0..30 {
        let paths = owned(&generator.index());
        let earlier = documents.build_index(&paths);
        let mut cached = blocks(&earlier).into_iter();

        let mut changed = BTreeSet::new();
        documents.fill(generator.documents(8).into_iter().inspect(|(key, _)| _ = changed.insert(key.clone())));
        for key in documents.scan().into_keys() {
            if generator.one_in(20) {
                documents.delete(&key);
                changed.insert(key);
            } else if generator.one_in(20) {
                documents.expire(&key);
                changed.insert(key);
            }
        }
        let [loaded] = documents.with_source(|source| {
            let empty = Index::new(index_paths(&paths).unwrap(), source.declarations());
            let loaded = [Arc::new(empty.load(earlier.size().0, || cached.next()).unwrap())];
            for key in &changed {
                Indexer::new(source, &loaded, usize::MAX).update(key.as_bytes()).unwrap();
            }
            loaded
        });
        let fresh = documents.build_index(&paths);
        assert_eq!((loaded.size(), blocks(&loaded)), (fresh.size(), blocks(&fresh)), "{paths:?}");
    }
}

#[test]
fn entries_change_only_with_their_version() {
    let documents = Documents::new();
    let mut generator = generator_of("1");
    generator.populate(&documents);
    let mut hasher = blake3::Hasher::new();
    for path in ["", "/*", "/number", "/time", "/text", "/long", "/tags/*", "/stock"] {
        hasher.update(&blocks(&documents.build_index(&owned(&[path]))).concat());
    }
    let advice = "unless only the generator has changed, raise ENTRY_VERSION: cache files have the earlier entries";
    assert_eq!(&hasher.finalize().to_hex()[..16], "d996e1768ada03c8", "{advice}");
}
