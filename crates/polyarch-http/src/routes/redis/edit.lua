-- Runs commands if the key has the type ARGV[1], and the first command returns ARGV[2].
-- The commands start at ARGV[3]. Each is its number of arguments, followed by the arguments.
local at = 3
local function run()
  local first = at + 1
  at = first + tonumber(ARGV[at])
  return redis.call(unpack(ARGV, first, at - 1))
end

if redis.call('TYPE', KEYS[1]).ok ~= ARGV[1] then return 0 end
local found = run()
if type(found) == 'table' then found = #found end
-- The prefix distinguishes an empty string from nil.
if (found and '=' .. found or '') ~= ARGV[2] then return 0 end
while at <= #ARGV do run() end
return 1
