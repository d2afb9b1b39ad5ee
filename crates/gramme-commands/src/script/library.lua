-- Bounds the standard library. The watchdog runs only between Lua instructions, so it cannot interrupt a function that is written in C.
-- Functions that are not replaced here take at most one quick pass over their arguments.

local host = ...
local abort, check = host.abort, host.check
local error, select, tonumber, type = error, select, tonumber, type
local find, format, lower, rep, reverse, upper = string.find, string.format, string.lower, string.rep, string.reverse, string.upper
local concat, foreach, foreachi, insert, remove, sort = table.concat, table.foreach, table.foreachi, table.insert, table.remove, table.sort
local ceil, floor = math.ceil, math.floor

-- For the fixed patterns of prelude.lua.
host.find_pattern = find

-- Work on fewer bytes or elements than this is not worth a look at the clock.
local SHORT = 256
-- No table in the heap has more elements. A longer distance comes from a sparse table or a negative position.
local SHIFT_MAX = 2 ^ 20
-- The distance between two smaller positions fits in 32 bits.
local POSITION_MAX = 2 ^ 30

-- A pattern can take exponential time.
for _, name in pairs({ "match", "gmatch", "gfind", "gsub" }) do
  string[name] = function()
    abort("Gramme does not support string." .. name .. ": use string.find with plain text, and string.sub")
  end
end

function string.dump()
  abort("Gramme does not support string.dump")
end

function string.find(text, part, from, plain)
  local is_long = type(text) == "string" and type(part) == "string" and (#text + 1) * (#part + 1) > SHORT * SHORT
  if is_long then
    check()
  end
  if not plain and find(part, "[%^%$%*%+%?%.%(%[%%%-]") then
    abort("Gramme's string.find looks for plain text only: pass true as the fourth argument")
  end
  local start = tonumber(from or 1)
  if not is_long or not start then
    return find(text, part, from or 1, true)
  end
  local at = host.search(text, part, start)
  if at then
    return at, at + #part - 1
  end
  return nil
end

function string.rep(text, times)
  local count = tonumber(times)
  if not count or type(text) ~= "string" and type(text) ~= "number" then
    return rep(text, times) -- raises the usual error
  end
  return host.rep(text, text == "" and 0 or count)
end

local function check_if_long(text)
  if type(text) == "string" and #text > SHORT then
    check()
  end
end

function string.lower(text)
  check_if_long(text)
  return lower(text)
end

function string.upper(text)
  check_if_long(text)
  return upper(text)
end

function string.reverse(text)
  check_if_long(text)
  return reverse(text)
end

function string.format(...)
  check()
  return format(...)
end

function table.concat(...)
  check()
  return concat(...)
end

-- Returns a Lua function in place of one that may be written in C, so that the watchdog runs while a loop in C calls it.
local function interruptible(callback)
  if type(callback) ~= "function" then
    return callback
  end
  return function(one, other)
    return callback(one, other)
  end
end

function table.foreach(list, callback)
  return foreach(list, interruptible(callback))
end

function table.foreachi(list, callback)
  return foreachi(list, interruptible(callback))
end

local function less(one, other)
  return one < other
end

function table.sort(list, order)
  return sort(list, order == nil and less or interruptible(order))
end

local function check_shift(name, list, position)
  position = tonumber(position)
  if type(list) ~= "table" or not position then
    return
  end
  local distance = #list - position
  -- Lua would wrap a position beyond 32 bits around.
  if distance > SHIFT_MAX or position >= 2 ^ 31 then
    abort("table." .. name .. " may move at most " .. SHIFT_MAX .. " elements")
  elseif distance > SHORT then
    check()
  end
end

function table.insert(list, ...)
  if select("#", ...) == 2 then
    check_shift("insert", list, (...))
  end
  return insert(list, ...)
end

function table.remove(list, position)
  if position then
    check_shift("remove", list, position)
  end
  return remove(list, position)
end

-- Lua counts the results in a C int, which a huge range overflows.
local unpack = unpack
function _G.unpack(list, from, to)
  local first, last = tonumber(from) or 1, tonumber(to) or 0
  if not (first > -POSITION_MAX and first < POSITION_MAX and last > -POSITION_MAX and last < POSITION_MAX) then
    error("too many results to unpack", 2)
  end
  return unpack(list, from, to)
end

local function integer(name, place, value)
  local number = tonumber(value)
  if not number then
    error("bad argument #" .. place .. " to '" .. name .. "' (number expected, got " .. type(value) .. ")", 3)
  end
  return number < 0 and ceil(number) or floor(number)
end

function math.random(from, to)
  if from == nil then
    return host.random()
  end
  local low, high = 1, integer("random", 1, from)
  if to ~= nil then
    low, high = high, integer("random", 2, to)
  end
  if high < low then
    error("bad argument #" .. (to and 2 or 1) .. " to 'random' (interval is empty)", 2)
  end
  return low + floor(host.random() * (high - low + 1))
end

function math.randomseed(seed)
  host.randomseed(integer("randomseed", 1, seed))
end
