//! The rules, each with a model in Rust, and the requests of the clients.

use polyarch_model::api::Supersede;
use polyarch_model::api::admin::Command;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::{FieldRule, RuleDefinition};
use polyarch_protocol::{Input, RequestTag};
use serde_json::{Value, json};

use crate::client_history::DOC;
use crate::rng::Rng;

pub(crate) const NAMES: [&str; 2] = ["first", "second"];
pub(crate) const KEYS: [&str; 3] = ["k0", "k1", "k2"];
pub(crate) const FIELDS: [&str; 2] = ["/a", "/b"];
pub(super) const ALL_FIELDS: &str = "**";
/// How long a command may wait for other members.
const TIMEOUT_MS: u32 = 2_000;

/// A rule, and its result for the values in order of their dots. The replica stores any source, so a rule need not
/// converge.
pub(super) struct Rule {
    pub(super) source: &'static str,
    pub(super) model: fn(&[u64]) -> Option<Value>,
}

pub(super) const RULES: [Rule; 6] = [
    Rule {
        source: "local best = 0 for _, one in ipairs(candidates) do best = math.max(best, one.value) end return best",
        model: |values| values.iter().max().map(|greatest| json!(greatest)),
    },
    Rule { source: "return candidates[#candidates]", model: |values| values.last().map(|last| json!(last)) },
    // It tries to keep state.
    Rule { source: "calls = (calls or 0) + 1 ipairs = nil return calls", model: |_| Some(json!(1)) },
    // Lua would order these keys by their addresses.
    Rule {
        source: "local set, all = {}, {} \
            for _, one in ipairs(candidates) do set[one] = true end \
            for one in pairs(set) do all[#all + 1] = one.value end \
            return all",
        model: |values| Some(json!(values)),
    },
    Rule {
        source: "assert(candidates[1].value % 2 == 0) return 'even'",
        model: |values| values[0].is_multiple_of(2).then(|| json!("even")),
    },
    Rule {
        source: "while candidates[1].value % 4 == 0 do end return 'ended'",
        model: |values| (!values[0].is_multiple_of(4)).then(|| json!("ended")),
    },
];

/// The request of one step.
pub(crate) fn request(tag: RequestTag, key: &'static str, rng: &mut Rng) -> Input {
    let rule = NAMES[rng.index(NAMES.len())].to_owned();
    let keyspace = DOC.to_owned();
    let pattern = [FIELDS[0], FIELDS[1], ALL_FIELDS][rng.index(3)].to_owned();
    let command = match rng.below(100) {
        0..20 => {
            let definition = RuleDefinition::new(RULES[rng.index(RULES.len())].source, Vec::new());
            Command::DefineRule { rule, definition }
        }
        20..28 => Command::AssignRule { keyspace, assignment: FieldRule::new(pattern, rule) },
        28..34 => Command::UnassignRule { keyspace, pattern },
        34..40 => Command::UndefineRule { rule },
        _ => return Input::Edit(tag, vec![edit(key, rng)], None),
    };
    Input::Administer(tag, command, TIMEOUT_MS)
}

/// Half of the edits conflict even without a partition.
fn edit(key: &'static str, rng: &mut Rng) -> Edit {
    let name = FIELDS[rng.index(FIELDS.len())].trim_start_matches('/');
    let document = json!({ name: rng.below(100) }).to_string().into();
    let (action, supersede) = if rng.chance(500) {
        (Action::Put(document), Supersede::Nothing)
    } else {
        (Action::Patch(document), Supersede::Held)
    };
    Edit { keyspace: DOC.to_owned(), key: key.into(), action, supersede }
}
