-- Builds the globals of scripts. Returns their read-only view, and the function that runs a script.
--
-- The interpreter checks a run's limits only between instructions and calls. A native function is therefore
-- listed here only if the size of the heap bounds its time. The others are rewritten below or in Rust.

local native, caught, locate = ...
local error, rawget, rawset, select, type = error, rawget, rawset, select, type
local tonumber, tostring = tonumber, tostring
local refuse = native.refuse
local native_pcall, native_xpcall, native_unpack, native_sort = pcall, xpcall, unpack, table.sort

local READ_ONLY = "Attempt to modify a readonly table"
local RESULTS_MAX = 7000
-- From this number on, Redis fails too.
local REDIS_RESULTS_LIMIT = 8000
local is_view = {}

local function view(content)
  local proxy = setmetatable({}, {
    __index = content,
    __newindex = function() error(READ_ONLY, 2) end,
    __metatable = false,
  })
  is_view[proxy] = true
  return proxy
end

local function pick(source, names, target)
  for name in string.gmatch(names, "%S+") do target[name] = assert(source[name], name) end
  return target
end

local function check_table(list, name)
  if type(list) ~= "table" then
    error("bad argument #1 to '" .. name .. "' (table expected, got " .. type(list) .. ")", 3)
  end
end

local function check_writable(list)
  if is_view[list] then error(READ_ONLY, 3) end
end

local function index(value, default)
  if value == nil then return default end
  local number = tonumber(value)
  if not number or not (number > -2 ^ 31 and number < 2 ^ 31 - 1) then
    error("bad argument (index expected, got " .. tostring(value) .. ")", 3)
  end
  return number - number % (number < 0 and -1 or 1)
end

local globals = pick(_G, [[
  _VERSION assert error getmetatable ipairs next pairs rawequal rawget select setmetatable tonumber tostring type
]], {})

local function unchanged(...) return ... end

local function finish(handler, is_success, ...)
  if is_success then return true, ... end
  return false, (handler((caught((...)))))
end

function globals.pcall(...)
  return finish(unchanged, native_pcall(...))
end

-- The native xpcall would run the handler of a limit's error inside the hook, where no limit is checked.
function globals.xpcall(body, handler)
  return finish(function(reason) return select(2, globals.pcall(handler, reason)) end, native_pcall(body))
end

function globals.rawset(target, key, value)
  check_writable(target)
  return rawset(target, key, value)
end

-- The native range check can overflow.
function globals.unpack(list, first, last)
  check_table(list, "unpack")
  first, last = index(first, 1), index(last, #list)
  local count = last - first + 1
  if count >= REDIS_RESULTS_LIMIT then error("too many results to unpack", 2) end
  if count > RESULTS_MAX then refuse.unpack(RESULTS_MAX) end
  return native_unpack(list, first, last)
end

-- The collector's settings and the heap's size outlive a run.
function globals.collectgarbage() return 0 end

local tables = pick(table, "concat foreach foreachi getn maxn", {})

-- A small sparse table can have a length of billions, and the native functions would shift that many
-- elements.
function tables.insert(list, ...)
  check_table(list, "insert")
  check_writable(list)
  local count, position, value = select("#", ...), ...
  if count == 1 then
    position, value = #list + 1, position
  elseif count == 2 then
    position = index(position or false)
    for at = #list, position, -1 do rawset(list, at + 1, rawget(list, at)) end
  else
    error("wrong number of arguments to 'insert'", 2)
  end
  rawset(list, position, value)
end

function tables.remove(list, position)
  check_table(list, "remove")
  local length = #list
  position = index(position, length)
  if position < 1 or position > length then return end
  local removed = rawget(list, position)
  for at = position, length - 1 do rawset(list, at, rawget(list, at + 1)) end
  rawset(list, length, nil)
  return removed
end

function tables.setn() error("'setn' is obsolete", 2) end

local function is_less(left, right) return left < right end

-- With a comparison function, every step of the sort is a call.
function tables.sort(list, compare)
  check_table(list, "sort")
  native_sort(list, compare or is_less)
end

local strings = pick(string, "byte char format len lower reverse sub upper", native.string)
local next_match = strings.gmatch

function strings.gmatch(subject, pattern)
  local start = 0
  local function advance(next_start, ...)
    start = next_start
    return ...
  end
  return function() return advance(next_match(subject, pattern, start)) end
end

strings.gfind = strings.gmatch

function strings.dump() refuse.library("string.dump") end

-- Methods of strings must not reach the native library.
local string_metatable = getmetatable("")
string_metatable.__index, string_metatable.__metatable = strings, false

globals.string, globals.table = view(strings), view(tables)
globals.math = view(pick(math, [[
  abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod modf pi pow
  rad sin sinh sqrt tan tanh
]], native.math))
globals.redis, globals.cjson, globals.bit = view(native.redis), view(native.cjson), view(native.bit)
globals.cmsgpack, globals.struct = view(native.cmsgpack), view(native.struct)
globals._G = view(globals)

-- The globals that only Redis has.
local is_missing = { coroutine = true, gcinfo = true, load = true, loadstring = true }

setmetatable(globals, {
  __index = function(_, name)
    if is_missing[name] then refuse.library(name) end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

return globals._G, function(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  return native_xpcall(script, locate)
end
