-- Replaces the functions of Lua's libraries that could run for long without a check of the time, and completes the
-- libraries that are written in Rust.
local native = ...
local error, next, rawget, rawset = error, next, rawget, rawset
local select, tonumber, type = select, tonumber, type
local concat, modf, sort, sub, raw_unpack = table.concat, math.modf, table.sort, string.sub, unpack
local search = native.search

local function bad_argument(position, name, expected, value)
  error(("bad argument #%d to '%s' (%s expected, got %s)"):format(position, name, expected, type(value)), 0)
end

local function check_table(value, name)
  if type(value) ~= "table" then bad_argument(1, name, "table", value) end
end

local function text_of(value, position, name)
  if type(value) == "string" then return value end
  if type(value) ~= "number" then bad_argument(position, name, "string", value) end
  return value .. ""
end

local function integer_of(value, position, name)
  return (modf(tonumber(value) or bad_argument(position, name, "number", value)))
end

-- Tables

-- Lua 5.1 computes the number of results in an integer that can overflow.
function unpack(list, first, last)
  check_table(list, "unpack")
  first = first and integer_of(first, 2, "unpack") or 1
  last = last and integer_of(last, 3, "unpack") or #list
  if first > last then return end
  if not (first > -2 ^ 30 and last < 2 ^ 30) then error("too many results to unpack", 2) end
  if first == 1 and last == #list then return raw_unpack(list) end -- Each argument takes the place of a result.
  return raw_unpack(list, first, last)
end

-- Gives each of the positions from `first` to `last` the value of the next position in that direction.
local function shift(list, first, last, step)
  while (last - first) * step >= 0 do
    rawset(list, first, rawget(list, first + step))
    first = first + step
    if first > 0 and first < 2 ^ 30 then first = native.shift(list, first, last, step) end
  end
end

local append = table.insert

function table.insert(list, ...)
  if select("#", ...) ~= 2 then return append(list, ...) end
  check_table(list, "insert")
  local position, value = ...
  position = integer_of(position, 2, "insert")
  shift(list, #list + 1, position + 1, -1)
  rawset(list, position, value)
end

function table.remove(list, position)
  check_table(list, "remove")
  local last = #list
  position = position and integer_of(position, 2, "remove") or last
  if not (position >= 1 and position <= last) then return end
  local value = rawget(list, position)
  shift(list, position, last - 1, 1)
  rawset(list, last, nil)
  return value
end

local SLICE_ITEMS = 4096

function table.concat(list, separator, first, last)
  check_table(list, "concat")
  first = first and integer_of(first, 3, "concat") or 1
  last = last and integer_of(last, 4, "concat") or #list
  local slices = {}
  for start = first, last, SLICE_ITEMS do
    slices[#slices + 1] = concat(list, separator, start, last - start < SLICE_ITEMS and last or start + SLICE_ITEMS - 1)
  end
  return concat(slices, separator)
end

local function less(left, right) return left < right end

function table.sort(list, precedes)
  return sort(list, precedes and function(left, right) return precedes(left, right) end or less)
end

function table.foreach(source, visit)
  for key, value in next, source do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(list, visit)
  for index = 1, #list do
    local result = visit(index, rawget(list, index))
    if result ~= nil then return result end
  end
end

-- Strings. `search` returns the first and last position of a match, and its captures.

local function captures(text, first, last, ...)
  if not first then return nil end
  if ... then return ... end
  return sub(text, first, last)
end

function string.match(text, pattern, start)
  return captures(text, search(text, pattern, start))
end

function string.gmatch(text, pattern)
  text, pattern = text_of(text, 1, "gmatch"), text_of(pattern, 2, "gmatch")
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  local start = 1
  local function advance(first, last, ...)
    if not first then return end
    start = (last < first and first or last) + 1
    return captures(text, first, last, ...)
  end
  return function()
    if start <= #text + 1 then return advance(search(text, pattern, start)) end
  end
end

-- A replacement text with `%0` to `%9` filled in.
local function expand(template, whole, ...)
  local parts, start = {}, 1
  while true do
    local first, last, code = search(template, "%%(.)", start)
    if not first then return concat(parts) .. sub(template, start) end
    local index = tonumber(code)
    if index then code = select(index + 1, whole, ...) or error("invalid capture index", 0) end
    parts[#parts + 1] = sub(template, start, first - 1) .. code
    start = last + 1
  end
end

-- A function of the whole match and the captures.
local function replacer_of(replacement)
  if type(replacement) == "function" then return function(_, ...) return replacement(...) end end
  if type(replacement) == "table" then return function(_, key) return replacement[key] end end
  replacement = text_of(replacement, 3, "gsub")
  if not search(replacement, "%", 1, true) then return function() return replacement end end
  return function(...) return expand(replacement, ...) end
end

function string.gsub(text, pattern, replacement, count_max)
  text, pattern = text_of(text, 1, "gsub"), text_of(pattern, 2, "gsub")
  count_max = count_max and integer_of(count_max, 4, "gsub") or #text + 1
  if count_max > 1 and sub(pattern, 1, 1) == "^" then count_max = 1 end
  local replace = replacer_of(replacement)
  local parts, count, copied = {}, 0, 0
  -- Returns the start of the next search.
  local function substitute(first, last, ...)
    if not first then return end
    local whole = sub(text, first, last)
    local new = replace(whole, captures(text, first, last, ...)) or whole
    if type(new) ~= "string" and type(new) ~= "number" then
      error("invalid replacement value (a " .. type(new) .. ")", 0)
    end
    count = count + 1
    parts[count] = sub(text, copied + 1, first - 1) .. new
    copied = last
    return (last < first and first or last) + 1
  end
  local start = 1
  while start and start <= #text + 1 and count < count_max do
    start = substitute(search(text, pattern, start))
  end
  return concat(parts) .. sub(text, copied + 1), count
end

string.find, string.gfind, string.rep, string.dump = search, string.gmatch, native.rep, nil
math.random, math.randomseed = native.random, native.randomseed

-- One call could convert a long string to a number thousands of times. The same work is first done where it can stop.
local function converting(target)
  return function(...)
    if select("#", ...) > 4 then
      for _, value in next, { ... } do tonumber(value) end
    end
    return target(...)
  end
end

string.char, string.format = converting(string.char), converting(string.format)
math.max, math.min = converting(math.max), converting(math.min)

-- Each coroutine counts its own instructions, so a tree of short ones would never reach a check. The watchdog does not
-- reach a coroutine either.
local function starting(start)
  return function(body)
    native.check_often()
    return start(body)
  end
end

coroutine.create, coroutine.wrap = starting(coroutine.create), starting(coroutine.wrap)

-- Rust can refer to only 8,000 Lua values at a time, so lists of any length are passed as a table and a count.

local function packing(target)
  return function(...) return target({ ... }, select("#", ...)) end
end

local function unpacking(source)
  return function(first, second, third)
    local values, count = source(first, second, third)
    return raw_unpack(values, 1, count)
  end
end

local cmsgpack, struct = native.cmsgpack, native.struct
struct.pack, struct.unpack = packing(struct.pack), unpacking(struct.unpack)
cmsgpack.pack = packing(cmsgpack.pack)
function cmsgpack.unpack_one(bytes, offset) return cmsgpack.unpack_limit(bytes, 1, offset) end
