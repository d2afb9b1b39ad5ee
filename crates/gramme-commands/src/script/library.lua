-- Bounds the standard library. The watchdog runs only between Lua instructions, so it cannot interrupt a function that is written in C.
-- Functions that are not replaced here take at most one quick pass over their arguments.

local host = ...
local abort, check, strings = host.abort, host.check, host.strings
local error, select, tonumber, type = error, select, tonumber, type
local format, lower, reverse, sub, upper = string.format, string.lower, string.reverse, string.sub, string.upper
local concat, foreach, foreachi, insert, remove, sort = table.concat, table.foreach, table.foreachi, table.insert, table.remove, table.sort
local ceil, floor, huge = math.ceil, math.floor, math.huge

-- What each read-only table shows. See prelude.lua.
local contents = host.contents

-- Work on fewer bytes or elements than this is not worth a look at the clock.
local SHORT = 256
-- No table in the heap has more elements. A longer distance comes from a sparse table or a negative position.
local SHIFT_MAX = 2 ^ 20
-- The distance between two smaller positions fits in 32 bits.
local POSITION_MAX = 2 ^ 30

local function integer(name, place, value)
  local number = tonumber(value)
  if not number then
    error("bad argument #" .. place .. " to '" .. name .. "' (number expected, got " .. type(value) .. ")")
  end
  return number < 0 and ceil(number) or floor(number)
end

string.find, string.match, string.rep = strings.find, strings.match, strings.rep
local next_match = strings.next_match

function string.gmatch(...)
  -- An error about an argument names the variable that was called.
  local gmatch = strings.text_and_pattern
  local text, pattern = gmatch(...)
  local from = 0
  local function advance(first, last, ...)
    if first then
      from = last < first and first or last
      return ...
    end
  end
  return function()
    return advance(next_match(text, pattern, from, false))
  end
end
string.gfind = string.gmatch

-- string.gsub with a function. It runs in Lua, so that the errors of the function pass through unchanged.
local function substitute(text, pattern, replacement_for, count_max)
  local gsub = strings.text_and_pattern
  text, pattern = gsub(text, pattern)
  count_max = count_max == nil and huge or integer("gsub", 4, count_max)
  if count_max > 1 and sub(pattern, 1, 1) == "^" then
    count_max = 1
  end
  -- Pieces are joined as they come, since an element of a table takes more memory than a short string.
  local chunks, pieces, copied, from, count = {}, {}, 0, 0, 0
  local function replace(first, last, ...)
    if not first then
      return false
    end
    local value = replacement_for(...)
    if value then
      if type(value) ~= "string" and type(value) ~= "number" then
        error("invalid replacement value (a " .. type(value) .. ")")
      end
      pieces[#pieces + 1], copied = sub(text, copied + 1, first - 1) .. value, last
      if #pieces == SHORT then
        chunks[#chunks + 1], pieces = concat(pieces), {}
      end
    end
    from, count = last < first and first or last, count + 1
    return true
  end
  while count < count_max and replace(next_match(text, pattern, from, true)) do
  end
  chunks[#chunks + 1] = concat(pieces) .. sub(text, copied + 1)
  return concat(chunks), count
end

local gsub = strings.gsub
function string.gsub(...)
  local text, pattern, replacement, count_max = ...
  if type(replacement) == "function" then
    return substitute(text, pattern, replacement, count_max)
  elseif type(replacement) == "table" then
    return substitute(text, pattern, function(key) return replacement[key] end, count_max)
  end
  return gsub(...)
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
  return foreach(contents[list] or list, interruptible(callback))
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
  if contents[list] then
    error("Attempt to modify a readonly table", 0)
  elseif select("#", ...) == 2 then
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
    error("too many results to unpack")
  end
  return unpack(list, from, to)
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
    error("bad argument #" .. (to and 2 or 1) .. " to 'random' (interval is empty)")
  end
  return low + floor(host.random() * (high - low + 1))
end

function math.randomseed(seed)
  host.randomseed(integer("randomseed", 1, seed))
end
