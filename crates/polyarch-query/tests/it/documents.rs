//! The keyspace `doc` of a replica in memory, with its indexes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::document;
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::api::query::QueryPage;
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind};
use polyarch_model::model::index::index_paths;
use polyarch_model::scan::ScanBudget;
use polyarch_query::{Index, Indexer, Run, Scans, Selection, Source};
use serde_json::Value;

use super::divided::Threads;
use super::json;
use super::oracle::Scan;
use super::pages::Pages;
use super::source::Memory;
use crate::support::{Node, commit_of, with_ttl};

pub(super) struct Documents {
    node: RefCell<Node>,
    indexes: RefCell<BTreeMap<Vec<String>, Arc<Index>>>,
    /// The steps after which a request is out of time.
    pub(super) steps_max: Cell<usize>,
    pub(super) threads: Cell<Threads>,
}

impl Documents {
    pub(super) fn new() -> Self {
        let mut node = Node::founded(1);
        node.create_keyspace("doc", KeyspaceKind::Doc).unwrap();
        Self {
            node: node.into(),
            indexes: RefCell::default(),
            steps_max: usize::MAX.into(),
            threads: Threads::ONE.into(),
        }
    }

    pub(super) fn declare(&self, fields: &str, rule: &str) {
        let assignment = FieldRule::new(fields, rule);
        self.node.borrow_mut().command(Command::AssignRule { keyspace: "doc".into(), assignment }).unwrap();
    }

    pub(super) fn fill(&self, documents: impl IntoIterator<Item = (String, Value)>) {
        for (key, document) in documents {
            self.write(&key, commit_of(&format!("doc/{key}"), Action::Put(document.to_string().into())));
        }
    }

    /// Puts each member of an object under its name.
    pub(super) fn fill_from(&self, documents: &Value) {
        self.fill(documents.as_object().unwrap().clone());
    }

    pub(super) fn delete(&self, key: &str) {
        self.write(key, commit_of(&format!("doc/{key}"), Action::Delete));
    }

    /// Lets a deadline of a document pass. Its record stays.
    pub(super) fn expire(&self, key: &str) {
        self.write(key, with_ttl(Commit::default(), &format!("doc/{key}"), Some(1)));
        self.node.borrow_mut().advance(2);
    }

    pub(super) fn add_index(&self, paths: &[&str]) {
        let paths = owned(paths);
        self.node.borrow_mut().command(Command::AddIndex { keyspace: "doc".into(), paths: paths.clone() }).unwrap();
        let index = self.build_index(&paths);
        self.indexes.borrow_mut().insert(paths, index);
    }

    /// An index that no query uses, and no write updates.
    pub(super) fn build_index(&self, paths: &[String]) -> Arc<Index> {
        let node = self.node.borrow();
        let source = source(&node);
        let index = Arc::new(Index::new(index_paths(paths).unwrap(), source.declarations()));
        let all = source.scan(b"", Bound::Unbounded, ScanBudget::UNLIMITED).unwrap();
        Indexer::new(&source, std::slice::from_ref(&index), usize::MAX).add(&all.records, &|| false).unwrap();
        index
    }

    pub(super) fn remove_index(&self, paths: &[&str]) {
        let paths = owned(paths);
        self.indexes.borrow_mut().remove(&paths);
        self.node.borrow_mut().command(Command::RemoveIndex { keyspace: "doc".into(), paths }).unwrap();
    }

    /// All documents, read without the engine.
    pub(super) fn scan(&self) -> Scan {
        let node = self.node.borrow();
        let source = source(&node);
        let mut scan = Scan::new();
        for (key, record) in source.records.iter().filter(|(key, _)| key.keyspace() == source.keyspace) {
            let shown = document::show(&record.visible(node.now.wall_ms), |_, siblings| document::latest(siblings));
            scan.extend(shown.map(|shown| (String::from_utf8_lossy(key.key()).into_owned(), shown.value)));
        }
        scan
    }

    /// One page of `find` or `totals`. The engine pauses after every step.
    pub(super) fn page(&self, route: &str, body: &Value) -> Value {
        json::page(&self.try_page(route, body).unwrap_or_else(|error| panic!("{body}: {error}")))
    }

    pub(super) fn with_source<T>(&self, read: impl FnOnce(&Memory<'_>) -> T) -> T {
        read(&source(&self.node.borrow()))
    }

    pub(super) fn try_page(&self, route: &str, body: &Value) -> Result<QueryPage, Refusal> {
        let node = self.node.borrow();
        let source = source(&node);
        let query = json::query(route, body);
        let selection = Selection::new(source.catalog.clone(), source.keyspace, &query, vec![query.prefix.clone()]);
        let mut run = Run::new(selection?, query)?;
        if run.may_use_indexes() {
            run.plan(self.indexes());
        }
        for steps in 1.. {
            let is_complete = run.advance(&source, node.now.wall_ms, &self.threads.get())?;
            if is_complete || (steps >= self.steps_max.get() && run.has_begun()) {
                break;
            }
        }
        run.sample_paths(&source)?;
        Ok(run.into_page(&Scans::default()))
    }

    /// All pages of a query.
    pub(super) fn run(&self, query: &Value) -> Pages {
        let mut pages = Pages::of(query);
        pages.finish(self);
        pages
    }

    pub(super) fn keys(&self, query: &Value) -> Vec<String> {
        self.run(query).keys()
    }

    fn write(&self, key: &str, commit: Commit) {
        self.node.borrow_mut().commit(commit).unwrap();
        Indexer::new(&source(&self.node.borrow()), &self.indexes(), usize::MAX).update(key.as_bytes()).unwrap();
    }

    fn indexes(&self) -> Vec<Arc<Index>> {
        self.indexes.borrow().values().cloned().collect()
    }
}

fn source(node: &Node) -> Memory<'_> {
    let catalog = node.replica.catalog();
    Memory { catalog, keyspace: catalog.keyspace("doc").unwrap().0, records: node.replica.storage().all_records() }
}

pub(super) fn owned(paths: &[&str]) -> Vec<String> {
    paths.iter().map(|path| (*path).to_owned()).collect()
}
