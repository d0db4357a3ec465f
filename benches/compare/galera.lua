-- A sysbench workload: each transaction replaces the value of one random key, with a prepared statement.

sysbench.cmdline.options = {
    keys = { "Number of keys", 100000 },
    value_bytes = { "Length of a value", 100 },
}

local connection, statement, key, value

function thread_init()
    connection = sysbench.sql.driver():connect()
    statement = connection:prepare("replace into records values (?, ?)")
    key = statement:bind_create(sysbench.sql.type.CHAR, 16)
    value = statement:bind_create(sysbench.sql.type.VARCHAR, sysbench.opt.value_bytes)
    statement:bind_param(key, value)
end

function event()
    key:set(string.format("%016d", sysbench.rand.uniform(0, sysbench.opt.keys - 1)))
    -- An unchanged value would not be written.
    value:set_rand_str(string.rep("@", sysbench.opt.value_bytes))
    statement:execute()
end
