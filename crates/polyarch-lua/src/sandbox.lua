-- The environment of scripts. All users share it, so a script must not be able to change any part of it.
-- Returns the functions that compile and run a script.
local native, calls = ...
local error, next, pcall, rawget, select, type = error, next, pcall, rawget, select, type
local caught = native.caught

-- Read-only tables

local contents = {} -- of each read-only table

local function refuse_write()
  error("Attempt to modify a readonly table", 2)
end

local no_metatable = setmetatable({}, { __newindex = refuse_write, __metatable = false })
contents[no_metatable] = {}

local function read_only(content)
  local proxy = setmetatable({}, { __index = content, __newindex = refuse_write, __metatable = no_metatable })
  contents[proxy] = content
  return proxy
end

-- For the functions that write to a table without its metamethods.
local function unless_read_only(write)
  return function(target, ...)
    if contents[target] then refuse_write() end
    return write(target, ...)
  end
end

local function next_content(proxy, key)
  return next(contents[proxy], key)
end

table.insert = unless_read_only(table.insert)
getmetatable("").__metatable = no_metatable

-- Merge rules do not get the native `gsub`, because it would change the steps that they count.
string.gsub = native.gsub

-- Lua's own cannot be stopped. Merge rules have no `maxn`.
function table.maxn(source)
  if type(source) ~= "table" then error("bad argument #1 to 'maxn' (table expected, got " .. type(source) .. ")", 2) end
  local greatest = 0
  for key in next, source do
    if type(key) == "number" and key > greatest then greatest = key end
  end
  return greatest
end

-- Errors. `caught` raises an error again if the script has reached a limit.

local function checked(ok, ...)
  if ok then return true, ... end
  return false, caught((...))
end

local function with_message(ok, ...)
  if ok then return true, ... end
  local cause = caught((...))
  return false, type(cause) == "table" and rawget(cause, "err") or cause
end

-- Lua's xpcall would run the handler inside the hook that stops a script, where no hook can stop the handler.
local function handled(handler, ok, ...)
  if ok then return true, ... end
  local _, result = checked(pcall(handler, (caught((...)))))
  return false, result
end

-- The `redis` table

local function reply_of(tag, text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  return { [tag] = text }
end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.4", REDIS_VERSION_NUM = 0x070204,
}

redis.call, redis.pcall, redis.acl_check_cmd = calls.call, calls.pcall, calls.acl_check_cmd

function redis.status_reply(text) return reply_of("ok", text) end
function redis.replicate_commands() return true end

-- A value without a text, such as the `false` of an absent key, counts as the empty string.
function redis.sha1hex(...)
  if select("#", ...) == 0 then error("wrong number of arguments", 2) end
  local text = ...
  return native.sha1hex((type(text) == "string" or type(text) == "number") and text or "")
end

function redis.error_reply(text)
  if type(text) == "string" then
    if text:sub(1, 1) == "-" then text = text:sub(2) end
    if not text:find(" ", 1, true) then text = text == "" and "ERR" or "ERR " .. text end
  end
  return reply_of("err", text)
end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then error("RESP version must be 2 or 3.", 2) end
  calls.set_protocol(version)
end

function redis.set_repl(flags)
  if flags ~= redis.REPL_ALL then error("Invalid replication flags: all writes of a script are replicated", 2) end
end

-- The message is discarded: any user can run a script, and must not be able to fill the node's log.
function redis.log(level, ...)
  if select("#", ...) == 0 then error("redis.log() requires two arguments or more.", 2) end
  if type(level) ~= "number" or level < 0 or level > 3 then error("Invalid log level.", 2) end
end

-- The global variables

local globals = {
  _VERSION = _VERSION, gcinfo = gcinfo, getmetatable = getmetatable, ipairs = ipairs,
  next = next, rawequal = rawequal, select = select, tonumber = tonumber, tostring = tostring, type = type,
  unpack = unpack, assert = native.assert, error = native.error,
  rawset = unless_read_only(rawset),
  setmetatable = unless_read_only(setmetatable),
  bit = read_only(native.bit),
  cjson = read_only(native.cjson),
  cmsgpack = read_only(native.cmsgpack),
  math = read_only(math),
  os = read_only({ clock = native.clock }),
  redis = read_only(redis),
  string = read_only(string),
  struct = read_only(native.struct),
  table = read_only(table),
  coroutine = read_only({
    create = coroutine.create, running = coroutine.running, status = coroutine.status, wrap = coroutine.wrap,
    yield = coroutine.yield,
    resume = function(...) return checked(coroutine.resume(...)) end,
  }),
}

function globals.pcall(...) return with_message(pcall(...)) end
function globals.xpcall(body, handler) return handled(handler, pcall(body)) end
function globals.rawget(source, key) return rawget(contents[source] or source, key) end

function globals.pairs(source)
  if contents[source] then return next_content, source, nil end
  return pairs(source)
end

function globals.collectgarbage(option)
  if option ~= nil and option ~= "collect" and option ~= "count" and option ~= "step" then
    error("bad argument #1 to 'collectgarbage' (only 'collect', 'count' and 'step' are allowed)", 2)
  end
  return collectgarbage(option)
end

local environment = read_only(globals)
globals._G = environment
globals.server = globals.redis
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

-- Compiling and running

-- The compiler can take quadratic time, so it gets the text in pieces, and the time is checked between them.
local PIECE_BYTES = 64

local function compile(source)
  -- The leading space keeps Lua from reading the text as bytecode, which it does not verify.
  source = (source:sub(1, 2) == "#!" and "--" or " ") .. source
  local taken = 0
  local script, cause = load(function()
    taken = taken + PIECE_BYTES
    return source:sub(taken - PIECE_BYTES + 1, taken)
  end, "@user_script")
  if not script then return nil, caught(cause) end
  return setfenv(script, environment)
end

local line

local function note_line(cause)
  line = native.current_line()
  return cause
end

-- Returns the script's result, or nil, an error and its line.
local function run(script)
  line = nil
  globals.KEYS, globals.ARGV = calls.arguments()
  local ok, result = xpcall(script, note_line)
  if ok then return result end
  result = caught(result)
  local message = type(result) == "table" and rawget(result, "err")
  if type(message) ~= "string" then
    message = "ERR " .. (type(result) == "table" and "unknown error" or tostring(result))
  end
  return nil, message, line
end

return compile, run
