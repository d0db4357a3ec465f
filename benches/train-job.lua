-- The life of a queued job, with the commands and libraries that queue libraries use. ARGV: the step and the job's data.

local prefix, step, data = KEYS[1], ARGV[1], ARGV[2]
local now = 1700000000000

local function emit(event, id)
    local length = redis.call("HGET", prefix .. "meta", "events") or 1000
    redis.call("XADD", prefix .. "events", "MAXLEN", "~", length, "*", "event", event, "job", id)
end

local function is_paused()
    local settings = redis.call("HMGET", prefix .. "meta", "paused", "concurrency", "limit")
    return settings[1] ~= false
end

local function add(options)
    local id = redis.call("INCR", prefix .. "id")
    if redis.call("EXISTS", prefix .. id) == 1 or is_paused() then return nil end
    redis.call("HMSET", prefix .. id, "name", "note", "data", data, "options", cjson.encode(options), "added", now)
    emit("added", id)
    redis.call("LPUSH", prefix .. "waiting", id)
    redis.call("ZADD", prefix .. "marker", 0, "0")
    emit("waiting", id)
    return tostring(id)
end

local function take(options)
    redis.call("ZRANGEBYSCORE", prefix .. "delayed", 0, now, "LIMIT", 0, 1000)
    if is_paused() then return nil end
    local id = redis.call("RPOPLPUSH", prefix .. "waiting", prefix .. "active")
    if not id then return redis.call("ZPOPMIN", prefix .. "prioritized") end
    redis.call("SET", prefix .. id .. ":lock", options.token, "PX", options.lock_ms)
    redis.call("HSET", prefix .. id, "started", now)
    redis.call("HINCRBY", prefix .. id, "attempts", 1)
    emit("active", id)
    return { redis.call("HGETALL", prefix .. id), id, 0 }
end

local function finish(options)
    local id = redis.call("LINDEX", prefix .. "active", -1)
    if not id then return nil end
    local job = prefix .. id
    if redis.call("GET", job .. ":lock") == options.token then redis.call("DEL", job .. ":lock") end
    redis.call("SREM", prefix .. "stalled", id)
    redis.call("LREM", prefix .. "active", -1, id)
    local stored = cjson.decode(redis.call("HGET", job, "options"))
    if stored.remove and redis.call("SCARD", job .. ":children") == 0 then redis.call("DEL", job, job .. ":log") end
    redis.call("XTRIM", prefix .. "events", "MAXLEN", "~", 1000)
    emit("completed", string.match(job, "%d+$"))
    return { redis.call("LLEN", prefix .. "waiting"), redis.call("ZCARD", prefix .. "prioritized") }
end

local options = cmsgpack.unpack(cmsgpack.pack({ token = "worker:1", lock_ms = 30000, remove = true }))
if step == "add" then return add(options) end
return { take(options), finish(options) }
