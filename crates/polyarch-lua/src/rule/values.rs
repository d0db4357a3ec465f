//! The conversion of a rule's candidates and of its result.

use std::collections::BTreeMap;

use mlua::{Error, Lua, LuaString, Result, Table, Value as LuaValue};
use polyarch_crdt::document::{self, DOCUMENT_DEPTH_MAX};
use polyarch_crdt::merge::Candidate;
use serde_json::{Map, Value};

use super::machine::STEP_BYTES;
use super::numbers::Numbers;
use crate::meter::Meter;

/// The steps of converting one value.
const VALUE_STEPS: usize = 8;
/// How much longer than all candidates together a result can be. A response is sized by the candidates.
const GROWTH_BYTES_MAX: usize = 1_024;

/// Converts the values of one call.
pub(super) struct Converter<'a> {
    pub(super) lua: &'a Lua,
    pub(super) meter: &'a Meter,
    /// The metatable that distinguishes `{}` from `[]`. A rule can give no table a metatable.
    pub(super) object: &'a Table,
    pub(super) numbers: Numbers,
}

impl Converter<'_> {
    pub(super) fn candidates(&self, candidates: &[Candidate]) -> Result<Table> {
        let list = self.lua.create_table_with_capacity(candidates.len(), 0)?;
        for (candidate, index) in candidates.iter().zip(1_usize..) {
            self.meter.count(4 * VALUE_STEPS)?;
            let table = self.lua.create_table_with_capacity(0, 4)?;
            table.raw_set("value", self.to_lua(&candidate.value)?)?;
            table.raw_set("server_id", candidate.server_id())?;
            table.raw_set("gtid", candidate.dot.to_string())?;
            // The zeros make the order of the strings that of the timestamps.
            table.raw_set("hlc", format!("{:015}.{:05}", candidate.hlc.millis(), candidate.hlc.counter()))?;
            list.raw_set(index, table)?;
        }
        Ok(list)
    }

    /// Converts a new value for the field at `path`.
    pub(super) fn result(&self, result: &LuaValue, path: &str, candidates: &[Candidate]) -> Result<Value> {
        let value = self.to_json(result, path.matches('/').count())?;
        let growth = document::text(&value).len().saturating_sub(GROWTH_BYTES_MAX);
        if growth > 0 && growth > candidates.iter().map(|one| document::text(&one.value).len()).sum::<usize>() {
            return Err(invalid(&format!("is more than {GROWTH_BYTES_MAX} bytes longer than all candidates together")));
        }
        Ok(value)
    }

    fn to_lua(&self, value: &Value) -> Result<LuaValue> {
        self.meter.count(VALUE_STEPS)?;
        Ok(match value {
            Value::Null => LuaValue::NULL,
            Value::Bool(boolean) => LuaValue::Boolean(*boolean),
            Value::Number(number) => LuaValue::Number(self.numbers.to_lua(number)),
            Value::String(text) => LuaValue::String(self.to_lua_string(text)?),
            Value::Array(items) => {
                self.meter.count(items.len())?;
                let table = self.lua.create_table_with_capacity(items.len(), 0)?;
                for (item, index) in items.iter().zip(1_usize..) {
                    table.raw_set(index, self.to_lua(item)?)?;
                }
                LuaValue::Table(table)
            }
            Value::Object(members) => {
                let table = self.lua.create_table()?;
                // The layout of the table must not depend on the order in which this build of `serde_json` keeps members.
                for (name, member) in members.iter().collect::<BTreeMap<_, _>>() {
                    table.raw_set(self.to_lua_string(name)?, self.to_lua(member)?)?;
                }
                table.set_metatable(Some(self.object.clone()))?;
                LuaValue::Table(table)
            }
        })
    }

    fn to_lua_string(&self, text: &str) -> Result<LuaString> {
        self.meter.count(text.len() / STEP_BYTES)?;
        self.lua.create_string(text)
    }

    fn to_json(&self, value: &LuaValue, depth: usize) -> Result<Value> {
        self.meter.count(VALUE_STEPS)?;
        let number = |double| self.numbers.to_json(double).ok_or_else(|| invalid("has a number that is not finite"));
        match value {
            LuaValue::LightUserData(_) => Ok(Value::Null),
            LuaValue::Boolean(boolean) => Ok(Value::Bool(*boolean)),
            LuaValue::Integer(integer) => number(*integer as f64).map(Value::Number),
            LuaValue::Number(double) => number(*double).map(Value::Number),
            LuaValue::String(text) => self.to_json_string(text).map(Value::String),
            LuaValue::Table(_) if depth >= DOCUMENT_DEPTH_MAX => Err(invalid("is nested too deeply")),
            LuaValue::Table(table) => self.to_json_container(table, depth + 1),
            other => Err(invalid(&format!("has a {}", other.type_name()))),
        }
    }

    fn to_json_string(&self, text: &LuaString) -> Result<String> {
        let bytes = text.as_bytes();
        self.meter.count(bytes.len() / STEP_BYTES)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| invalid("has a string or a key that is not UTF-8 text"))
    }

    fn to_json_container(&self, table: &Table, depth: usize) -> Result<Value> {
        let neither = || invalid("has a table that is neither an array without gaps nor an object");
        let mut items = BTreeMap::new();
        let mut members = Map::new();
        table.for_each(|key: LuaValue, value: LuaValue| {
            let value = self.to_json(&value, depth)?;
            match key {
                LuaValue::Integer(index) => _ = items.insert(index, value),
                LuaValue::String(name) => _ = members.insert(self.to_json_string(&name)?, value),
                _ => return Err(neither()),
            }
            Ok(())
        })?;
        let is_object = !members.is_empty() || table.metatable().is_some();
        if is_object && items.is_empty() {
            Ok(Value::Object(members))
        } else if !is_object && items.keys().zip(1..).all(|(index, expected)| *index == expected) {
            Ok(Value::Array(items.into_values().collect()))
        } else {
            Err(neither())
        }
    }
}

fn invalid(problem: &str) -> Error {
    Error::runtime(format!("its result {problem}"))
}
