-- Compiles and runs scripts.
--
-- Each run has its own globals and library tables, so that no script can change what another one finds. They are lazy
-- copies: nearly empty tables that read through to shared ones, and are filled only if the script changes or inspects them.

local host = ...
local abort, check_time = host.abort, host.check_time
local error, getmetatable, load, loadstring, pairs, pcall, xpcall = error, getmetatable, load, loadstring, pairs, pcall, xpcall
local next, rawget, rawset, select, setfenv, setmetatable = next, rawget, rawset, select, setfenv, setmetatable
local find, foreach, sub, tostring, type = host.find_pattern, table.foreach, string.sub, tostring, type

-- The globals that scripts have in Redis or Valkey, and not here.
local missing = {}
for _, name in pairs({
  "bit", "cjson", "cmsgpack", "collectgarbage", "coroutine", "gcinfo", "getfenv", "load", "loadstring", "os", "server",
  "setfenv", "struct",
}) do
  missing[name] = true
end

-- Raises an abort again, so that no script catches it. The errors of host functions are userdata.
local function pass_abort_on(failure)
  if type(failure) == "userdata" then
    error(failure, 0)
  elseif failure == "not enough memory" then
    host.out_of_memory()
  elseif type(failure) == "string" and sub(failure, -14) == "stack overflow" then
    host.note_stack_overflow()
  end
end

-- Filters the results of pcall. Of an error reply the script gets the text.
local function caught(is_done, answer, ...)
  if is_done then
    return is_done, answer, ...
  end
  pass_abort_on(answer)
  return false, type(answer) == "table" and rawget(answer, "err") or answer
end

local basics = {}
for _, name in pairs({
  "assert", "error", "ipairs", "rawequal", "select", "tonumber", "tostring", "type", "unpack", "_VERSION",
}) do
  basics[name] = _G[name]
end
basics.pcall = function(...)
  return caught(pcall(...))
end
-- Lua's own xpcall would run `handle` without the watchdog, if the watchdog had raised the error.
local function handled(handle, is_done, ...)
  if is_done then
    return is_done, ...
  end
  return is_done, handle((...))
end
basics.xpcall = function(run, handle)
  return handled(handle, caught(pcall(run)))
end

local guard = {
  __index = function(_, name)
    if missing[name] then
      abort("Gramme does not support " .. name .. " in scripts")
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function()
    error("Attempt to modify a readonly table", 2)
  end,
}

-- The metatables of lazy copies. Scripts never get hold of one, since it leads to the shared table.
local is_lazy = {}

-- Turns a lazy copy into a real one. Leaves any other value as it is.
local function fill(value)
  local metatable = getmetatable(value)
  if is_lazy[metatable] then
    local shared = metatable.__index
    setmetatable(value, getmetatable(shared))
    for name, field in next, shared do
      rawset(value, name, field)
    end
  end
end

local function lazy_copy_of(shared)
  local metatable = { __index = shared }
  function metatable.__newindex(copy, name, value)
    fill(copy)
    if shared == basics and rawget(copy, name) == nil then
      error("Attempt to modify a readonly table", 2)
    end
    copy[name] = value
  end
  is_lazy[metatable] = true
  return metatable
end

-- Prepares the first argument of a function that bypasses metatables.
local function fill_argument(name, value)
  if type(value) ~= "table" then
    error("bad argument #1 to '" .. name .. "' (table expected, got " .. type(value) .. ")", 3)
  end
  fill(value)
end

function basics.pairs(value)
  fill_argument("pairs", value)
  return next, value, nil
end

function basics.next(value, key)
  fill_argument("next", value)
  return next(value, key)
end

function basics.rawget(value, ...)
  fill_argument("rawget", value)
  return rawget(value, ...)
end

function basics.rawset(value, ...)
  fill_argument("rawset", value)
  return rawset(value, ...)
end

function basics.setmetatable(value, ...)
  fill_argument("setmetatable", value)
  return setmetatable(value, ...)
end

function table.foreach(value, callback)
  fill_argument("foreach", value)
  return foreach(value, callback)
end

-- All scripts share the metatables of strings and of the globals.
basics.getmetatable = function(value)
  fill(value)
  local metatable = getmetatable(value)
  if metatable == guard or type(value) == "string" then
    abort("Gramme does not support getmetatable of strings and of _G")
  end
  return metatable
end

-- Returns the line at which the script stands.
local function line()
  for level = 3, 10 do -- counted from pcall
    local _, where = pcall(error, "", level)
    local _, _, number = find(where, "^user_script:(%d+):")
    if number then
      return number
    end
  end
  return "1"
end

-- Gives the script's position to an error that Lua has attributed to one of our wrappers.
local function locate(failure)
  local last = type(failure) == "string" and select(2, find(failure, "^gramme:%d+:"))
  return last and "user_script:" .. line() .. ":" .. sub(failure, last + 1) or failure
end

local function ignore() end

local redis = {
  error_reply = function(text)
    if type(text) ~= "string" then
      error("wrong number or type of arguments", 2)
    end
    return { err = find(text, "^%-") and sub(text, 2) or text }
  end,
  status_reply = function(text) return { ok = text } end,
  sha1hex = function(...)
    if select("#", ...) ~= 1 then
      error("wrong number of arguments", 2)
    end
    return host.sha1hex((type(...) == "string" or type(...) == "number") and ... or "")
  end,
  setresp = function(version)
    if tonumber(version) == 3 then
      abort("Gramme does not support redis.setresp(3)")
    elseif tonumber(version) ~= 2 then
      error("RESP version must be 2 or 3.", 2)
    end
  end,
  acl_check_cmd = function() abort("Gramme does not support redis.acl_check_cmd") end,
  log = ignore,
  debug = ignore,
  set_repl = ignore,
  replicate_commands = function() return true end,
  breakpoint = function() return false end,
  REDIS_VERSION = host.version, REDIS_VERSION_NUM = host.version_number,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_ALL = 3, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_NONE = 0,
}

local function raising(call)
  return function(...)
    local answer = call(...)
    if type(answer) == "table" and answer.err then
      answer.line = line()
      error(answer, 0)
    end
    return answer
  end
end

-- Compiling can take quadratic time, so the compiler gets a long text in pieces, with a look at the clock before each.
local PIECE = host.compile_piece_bytes
local function load_text(text)
  if #text <= PIECE then
    return loadstring(text, "@user_script")
  end
  local done = 0
  return load(function()
    if done < #text then
      check_time()
    end
    done = done + PIECE
    return sub(text, done - PIECE + 1, done)
  end, "@user_script")
end

-- Returns the function of a script, or an error reply.
local function compile(text)
  local script, why = load_text(text)
  if not script then
    pass_abort_on(why)
    return { err = "ERR Error compiling script (new function): " .. why }
  end
  return script
end

local lazy_globals = lazy_copy_of(setmetatable(basics, guard))
local lazy_string, lazy_table = lazy_copy_of(string), lazy_copy_of(table)
local lazy_math, lazy_redis = lazy_copy_of(math), lazy_copy_of(redis)
-- The environment of a script between its runs, so that it keeps no data of the last one alive.
local no_globals = {}

local function run(script, name, keys, arguments, call)
  local globals = {
    string = setmetatable({}, lazy_string),
    table = setmetatable({}, lazy_table),
    math = setmetatable({}, lazy_math),
    redis = setmetatable({ call = raising(call), pcall = call }, lazy_redis),
    KEYS = keys,
    ARGV = arguments,
  }
  globals._G = globals
  setfenv(script, setmetatable(globals, lazy_globals))
  local is_done, answer = xpcall(script, locate)
  setfenv(script, no_globals)
  if is_done then
    return answer
  end
  pass_abort_on(answer)
  local message, at
  if type(answer) == "table" then
    message, at = rawget(answer, "err") or "ERR the script ended with an error that is no text", rawget(answer, "line")
  else
    message = "ERR " .. tostring(answer)
    at = select(3, find(message, "user_script:(%d+):"))
  end
  return { err = tostring(message) .. " script: " .. name .. ", on @user_script:" .. (at or "1") .. "." }
end

return compile, run
