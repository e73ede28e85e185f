/* Makes Lua 5.1 hash up to 8 KiB of a string. `build.rs` passes this file to the interpreter as LUA_USER_H.
 *
 * Lua interns every string, and hashes only 32 evenly spaced bytes of it. A queue's jobs often have the same
 * length, and differ only in an ID between those bytes. They would all collide, so a script would take
 * quadratic time to read a backlog. Not all bytes, since a loop that appends to a huge string would then
 * become many times slower.
 *
 * Lua has no option for this. `luaS_newlstr` names its variable `step` three times: to declare it, and twice
 * in the hash's loop. These macros replace the last two, and do not compile if that number changes.
 */
#ifdef lstring_c

#define ANSER_STEP_0 unused_step
#define ANSER_STEP_1 ((l >> 13) + 1)
#define ANSER_STEP_2 ANSER_STEP_1

#define ANSER_PASTE(prefix, number) prefix##number
#define ANSER_STEP(number) ANSER_PASTE(ANSER_STEP_, number)
#define step ANSER_STEP(__COUNTER__)

#endif
