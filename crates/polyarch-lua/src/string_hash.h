/*
 * Makes Lua hash every byte of a string, as Redis does. `lua.h` includes this file as `LUA_USER_H`.
 *
 * Lua 5.1 interns every string, and hashes at most 32 of its bytes. Jobs that differ only in an id then share one
 * bucket, so reading n of them takes n * n comparisons.
 *
 * The hash loop in `luaS_newlstr` advances by its local variable `step`, and Lua has no option for that. The macro sets
 * `step` to 1 at the start of each loop in that file. The other functions there set the unused variable below.
 * The test `every_byte_of_a_string_affects_its_hash` checks the result. (Rejected: a copy of Lua with one changed line.)
 *
 * In the same way, both loops of `luaS_newlstr` count its length `l` as work, and the other loops count 0.
 */
#include "string_work.h"

#ifdef lstring_c
static __thread size_t step;
static const size_t l = 0;
#define for(...) for (step = 1, COUNT_STRING_WORK(l), __VA_ARGS__)
#endif
