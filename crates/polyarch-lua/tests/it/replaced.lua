-- Calls the functions that the sandbox replaces with pseudo-random arguments, and returns a line for each round.
local state = 1
local function pick(count)
  state = state * 48271 % 2147483647
  return state % count + 1
end

local function joined(items, count)
  local text = ""
  for _ = 2, pick(count) do text = text .. items[pick(#items)] end
  return text
end

local function shown(ok, ...)
  local text = ""
  for index = 1, select("#", ...) do text = text .. "," .. tostring((select(index, ...))) end
  return ok and text or "error"
end

local function all_matches(text, pattern)
  local found = ""
  for first, second in text:gmatch(pattern) do found = found .. shown(true, first, second) end
  return found
end

local items = {
  "a", "b", ".", "%a", "%D", "%s", "[ab]", "[^a]", "[a-c%d]", "[]]", "*", "+", "-", "?", "(", ")", "()", "(.-)", "(a*)",
  "(%w+(.))", "^", "$", "%1", "%b()", "%f[%w]", "%", "[", "]", "%(",
}
local replacements = { "x", "<%0%1>", "%2", "%%", 7, { a = "A", b = false }, string.upper }
local lines, list = {}, {}
for round = 1, 5000 do
  local text, pattern = joined({ "a", "a", "b", "1", " ", "(", ")", "]" }, 10), joined(items, 5)
  table.insert(list, pick(#list + 1), pick(9))
  if pick(9) == 1 then table.sort(list) end
  lines[round] = table.concat({
    text, pattern,
    shown(pcall(string.find, text, pattern, pick(9) - 4, pick(5) == 1)),
    -- The original ignores an unfinished capture that it does not use, and rejects `)` in an otherwise plain text.
    pcall(all_matches, text, pattern) and pcall(string.match, text, pattern) and not pattern:find("^[^(]*%)")
      and shown(pcall(string.gsub, text, pattern, replacements[round % #replacements + 1], round % 6))
      .. shown(pcall(string.gsub, text, pattern, "<>"))
      .. shown(true, text:match(pattern)) .. all_matches(text, pattern) or "invalid",
    shown(true, table.remove(list, pick(8))), shown(true, unpack(list, pick(3))),
  }, "|")
end
return table.concat(lines, "\n")
