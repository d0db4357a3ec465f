//! The library functions of Redis scripts that parse their arguments.

use std::time::Duration;

use bytes::Bytes;
use polyarch_lua::Interpreter;
use polyarch_redis::{ErrorReply, Host, Script, Scripts, Stop, Value};

const SOURCE: &str = "
    local format, data = ARGV[1], ARGV[2]
    for decode, encode in pairs({[cjson.decode] = cjson.encode, [cmsgpack.unpack] = cmsgpack.pack}) do
      local ok, encoded = pcall(function() return encode((decode(data))) end)
      if ok then decode(encoded) end
    end
    pcall(function() struct.pack(format, struct.unpack(format, data)) end)
    pcall(struct.size, format)
    pcall(string.find, data, format)";

struct NoData;

impl Host for NoData {
    fn call(&mut self, _: Vec<Bytes>) -> Result<Value, Stop> {
        Err(Stop::Host)
    }

    fn allows(&self, _: Vec<Bytes>) -> Result<bool, ErrorReply> {
        Ok(false)
    }
}

/// An input is a format or a pattern, a line feed, and data. A decoded value that can be encoded decodes again.
pub fn lua_decoders(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == b'\n').map(Bytes::copy_from_slice);
    let arguments = [parts.next(), parts.next()].map(Option::unwrap_or_default);
    let mut interpreter = Interpreter::new(Duration::from_millis(100), Default::default());
    let result = interpreter.run(&Script::new(&SOURCE.into(), &[], &arguments), &mut NoData);
    assert!(matches!(result, Ok(Value::Null) | Err(Stop::Time(_))), "{result:?}");
}
