//! Redis scripts in the replica, with an interpreter whose time does not depend on the machine.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::api::{Refusal, Response};
use polyarch_protocol::{INDEX_BYTES_DEFAULT, Work};
use polyarch_redis::{Host, Invocation, Script, ScriptGrants, ScriptTexts, Scripts, Stop, Value};

use crate::support::Node;

/// Every script is `LLEN big`. This many runs reach the time limit after that command.
#[derive(Debug)]
struct SlowRuns(u32);

impl Scripts for SlowRuns {
    fn start_request(&mut self) {}

    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn load(&mut self, _: &Bytes) -> Result<Value, Stop> {
        Ok(Value::OK)
    }

    fn run(&mut self, _: &Script<'_>, host: &mut dyn Host) -> Result<Value, Stop> {
        let length = host.call(vec!["llen".into(), "big".into()])?;
        if self.0 == 0 {
            return Ok(length);
        }
        self.0 -= 1;
        Err(Stop::Time(Duration::from_millis(500)))
    }
}

struct NoTexts;

impl ScriptTexts for NoTexts {
    fn get(&mut self, _name: &[u8]) -> Option<Bytes> {
        None
    }

    fn insert(&mut self, _source: &[u8]) {}

    fn clear(&mut self) {}
}

fn run(node: &mut Node, invocation: Invocation) -> Result<Vec<Value>, Refusal> {
    let request =
        node.submit(Work::Commands(Commands::of(Mode::Single, vec![(DatabaseId::default(), invocation)])).into());
    node.run_ms(1_000);
    match node.answer(request).expect("it has a response")? {
        Response::Replies(replies) => Ok(replies.values),
        other => panic!("unexpected response {other:?}"),
    }
}

/// Runs a script on a list that has no index yet.
fn after_slow_runs(count: u32) -> Result<Vec<Value>, Refusal> {
    let mut node = Node::founded(1);
    node.scans = false;
    let push = ["rpush", "big"].into_iter().chain(["v"; 2_000]);
    run(&mut node, Invocation::new(push).unwrap()).unwrap();
    node.replica.limit_indexes(INDEX_BYTES_DEFAULT);
    node.replica.set_interpreter(Box::new(SlowRuns(count)));
    let mut script = Invocation::new(["eval", "return 1", "0"]).unwrap();
    let all = || vec![Bytes::new()];
    script.prepare_script(&mut NoTexts, ScriptGrants::new(all(), all(), all()), &mut BTreeSet::new());
    run(&mut node, script)
}

#[test]
fn a_script_that_is_stopped_runs_again_only_if_it_has_built_an_index() {
    assert_eq!(after_slow_runs(1), Ok(vec![Value::Integer(2_000)]));
    assert!(matches!(after_slow_runs(2), Err(Refusal::ScriptStopped(_))));
}
