/*
 * Lets a script stop inside Lua's own library functions. Patches in `build.rs` add the calls.
 */
#include "ldo.h"
#include "lstate.h"

/* `UNWATCHED_INSTRUCTIONS` in `watchdog.rs`. Merge rules have a longer interval, so they count no additional steps. */
#define URGENT_INSTRUCTIONS_MAX 4

/* Calls the hook if the watchdog has shortened its interval. The hook raises an error if the script must stop. */
static void call_urgent_hook(lua_State *L) {
  if (L->basehookcount <= URGENT_INSTRUCTIONS_MAX) {
    luaD_callhook(L, LUA_HOOKCOUNT, -1);
  }
}
