-- A repair job has the furthest stage that any site has given it.
local rank = {new = 1, diagnosed = 2, repaired = 3, collected = 4}
local best
for _, candidate in ipairs(candidates) do
  if not rank[candidate.value] then return nil end -- The conflict stays open.
  if not best or rank[candidate.value] > rank[best.value] then best = candidate end
end
return best
