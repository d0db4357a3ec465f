-- The environment of merge rules. Returns the function that calls a rule.
-- A rule gets new global variables in each call, and can change nothing else. It cannot catch an error.
local native, count, null, STEP_BYTES = ...
local concat, rep, sort = table.concat, string.rep, table.sort
local next, type = next, type

-- Native functions that take no instructions count their work.

function native.shift(_, first) return first end

function table.concat(list, ...)
  count(#list)
  return concat(list, ...)
end

function string.rep(text, times)
  count(string.len(text) * times / STEP_BYTES)
  return rep(text, times)
end

-- Keys. In a table, a string that is not UTF-8 stands for a key that Lua would hash by its address.

local has_address = { table = true, ["function"] = true, userdata = true }
local names, named, name_count = {}, {}, 0

local function key_of(key)
  if not has_address[type(key)] then return key end
  if not names[key] then
    name_count = name_count + 1
    local name = ("\255%08d"):format(name_count)
    names[key], named[name] = name, key
  end
  return names[key]
end

local function precedes(left, right)
  if type(left) ~= type(right) then return type(left) < type(right) end
  if type(left) == "boolean" then return right and not left end
  return left < right
end

local function sorted_next(source, previous)
  previous = key_of(previous)
  local least
  for key in next, source do
    if (previous == nil or precedes(previous, key)) and (least == nil or precedes(key, least)) then least = key end
  end
  if least == nil then return nil end
  return named[least] or least, source[least]
end

local function sorted_pairs(source)
  local keys, at = {}, 0
  for key in next, source do keys[#keys + 1] = key end
  sort(keys, precedes)
  return function()
    repeat at = at + 1 until keys[at] == nil or source[keys[at]] ~= nil
    local key = keys[at]
    if key ~= nil then return named[key] or key, source[key] end
  end
end

-- The global variables

-- Not a table, because `table.insert` would write to that in spite of its metatable.
local function read_only(content)
  local proxy = newproxy(true)
  getmetatable(proxy).__index = content
  return proxy
end

local globals = {
  __key = key_of,
  assert = assert, error = error, ipairs = ipairs, next = sorted_next, null = null, pairs = sorted_pairs,
  select = select, tonumber = tonumber, type = type, unpack = unpack,
  string = read_only(string),
  table = read_only({ concat = table.concat, insert = table.insert, remove = table.remove, sort = sort }),
  -- The results of the other functions depend on the C library.
  math = read_only({
    abs = math.abs, ceil = math.ceil, floor = math.floor, fmod = math.fmod, huge = math.huge, max = math.max,
    min = math.min, modf = math.modf, pi = math.pi, sqrt = math.sqrt,
  }),
}

function globals.is_array(value) return type(value) == "table" and getmetatable(value) == nil end

function globals.tostring(value)
  if value == null then return "null" end
  if has_address[type(value)] then error("cannot convert a " .. type(value) .. " to a string", 2) end
  return tostring(value)
end

local inherit = { __index = globals }

-- Returns the rule's result and, if that is one of the candidates, its original position.
return function(rule, candidates)
  if name_count > 0 then names, named, name_count = {}, {}, 0 end
  local positions = {}
  for position = 1, #candidates do positions[candidates[position]] = position end
  local result = setfenv(rule, setmetatable({ candidates = candidates }, inherit))()
  return result, positions[result]
end
