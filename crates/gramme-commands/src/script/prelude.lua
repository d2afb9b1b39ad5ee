-- Runs scripts. Each gets fresh tables, so that none can change what another one finds.

local host = ...
local abort, check = host.abort, host.check
local error, getmetatable, load, loadstring, pairs, pcall, xpcall = error, getmetatable, load, loadstring, pairs, pcall, xpcall
local rawget, select, setfenv, setmetatable, tostring, type = rawget, select, setfenv, setmetatable, tostring, type
local find, sub = host.find_pattern, string.sub

-- The globals that scripts have in Redis or Valkey, and not here.
local missing = {}
for _, name in pairs({
  "bit", "cjson", "cmsgpack", "collectgarbage", "coroutine", "gcinfo", "getfenv", "load", "loadstring", "os", "server",
  "setfenv", "struct",
}) do
  missing[name] = true
end

local function copy(from)
  local to = {}
  for name, value in pairs(from) do
    to[name] = value
  end
  return to
end

-- Raises an abort again, so that no script catches it. The errors of host functions are userdata.
local function pass_abort_on(failure)
  if type(failure) == "userdata" then
    error(failure, 0)
  elseif failure == "not enough memory" then
    host.out_of_memory()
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
  "assert", "error", "ipairs", "next", "pairs", "rawequal", "rawget", "rawset", "select", "setmetatable", "tonumber",
  "tostring", "type", "unpack", "_VERSION",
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

-- All scripts share the metatables of strings and of the globals.
basics.getmetatable = function(value)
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
local PIECE = 4096
local function compile(text)
  if #text <= PIECE then
    return loadstring(text, "@user_script")
  end
  local done = 0
  return load(function()
    check()
    done = done + PIECE
    return sub(text, done - PIECE + 1, done)
  end, "@user_script")
end

return function(text, name, keys, arguments, call)
  local script, why = compile(text)
  if not script then
    pass_abort_on(why)
    return { err = "ERR Error compiling script (new function): " .. why }
  end
  local globals = copy(basics)
  globals.string, globals.table, globals.math, globals.redis = copy(string), copy(table), copy(math), copy(redis)
  globals.redis.call, globals.redis.pcall = raising(call), call
  globals.KEYS, globals.ARGV, globals._G = keys, arguments, globals
  setfenv(script, setmetatable(globals, guard))
  local is_done, answer = xpcall(script, locate)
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
