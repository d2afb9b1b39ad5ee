-- The globals of scripts, and the functions that compile and run them.
--
-- All scripts of a thread share the globals and the libraries, which are read-only as in Redis. Lua has no read-only tables, so scripts
-- get empty proxies, and the functions that bypass metatables are replaced.
--
-- An error that begins with "gramme:" comes from one of these files. It gets the position of the script before anybody sees it.

local host = ...
local abort, check, check_time, script_line = host.abort, host.check, host.check_time, host.script_line
local collectgarbage, error, load, loadstring, pcall, xpcall = collectgarbage, error, load, loadstring, pcall, xpcall
local getmetatable, next, pairs, rawget, rawset, setmetatable = getmetatable, next, pairs, rawget, rawset, setmetatable
local concat, match, setfenv, sub, tostring, type = table.concat, string.match, setfenv, string.sub, tostring, type
local create, resume = coroutine.create, coroutine.resume

local globals = {}
for _, name in pairs({
  "assert", "error", "gcinfo", "ipairs", "rawequal", "select", "tonumber", "tostring", "type", "unpack", "_VERSION",
}) do
  globals[name] = _G[name]
end

-- Read-only tables

-- What each proxy shows. Scripts never get hold of these tables.
local contents = host.contents
local READ_ONLY = "Attempt to modify a readonly table"

local function refuse_change()
  error(READ_ONLY)
end

local function read_only(shown)
  local proxy = setmetatable({}, { __index = shown, __newindex = refuse_change })
  contents[proxy] = shown
  return proxy
end

function globals.next(value, key)
  return next(contents[value] or value, key)
end

function globals.pairs(value)
  if contents[value] then
    return globals.next, value, nil
  end
  return pairs(value)
end

function globals.rawget(value, ...)
  return rawget(contents[value] or value, ...)
end

function globals.rawset(value, ...)
  if contents[value] then
    error(READ_ONLY, 0)
  end
  return rawset(value, ...)
end

function globals.setmetatable(value, ...)
  if contents[value] then
    error(READ_ONLY, 0)
  end
  return setmetatable(value, ...)
end

local redis = host.redis
for name, library in pairs({
  _G = globals, bit = host.bit, cjson = host.cjson, cmsgpack = host.cmsgpack, coroutine = coroutine, math = math,
  redis = redis, string = string, struct = host.struct, table = table,
}) do
  globals[name] = read_only(library)
end

-- The globals that scripts have in Redis 7.2.5, but not here.
local missing = { getfenv = true, setfenv = true }

local guard = {}
function guard.__index(_, name)
  if missing[name] then
    abort("Gramme does not support " .. name .. " in scripts")
  end
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'")
end
setmetatable(globals, guard)

local string_metatable, globals_metatable = read_only({ __index = globals.string }), read_only(guard)
function globals.getmetatable(value)
  if type(value) == "string" then
    return string_metatable
  elseif contents[value] then
    return value == globals._G and globals_metatable or nil
  end
  return getmetatable(value)
end

-- Errors

-- Returns a caught error as the script sees it. Raises an abort again, so that no script catches it.
local function error_value(failure, line)
  if type(failure) == "userdata" then
    failure = host.error_value(failure)
  end
  if type(failure) ~= "string" then
    return failure
  elseif failure == "not enough memory" then
    host.out_of_memory()
  elseif sub(failure, -14) == "stack overflow" then
    host.note_stack_overflow()
  end
  local message = match(failure, "^gramme:%d+:(.*)")
  return message and "user_script:" .. (line or script_line()) .. ":" .. message or failure
end

-- Filters the results of pcall or coroutine.resume.
local function caught(is_done, ...)
  if is_done then
    return is_done, ...
  end
  return false, (error_value((...)))
end

-- The same, but of an error reply the script gets the text.
local function caught_as_text(is_done, ...)
  if is_done then
    return is_done, ...
  end
  local failure = error_value((...))
  local text = type(failure) == "table" and rawget(failure, "err")
  return false, (type(text) == "string" or type(text) == "number") and text or failure
end

function globals.pcall(...)
  return caught_as_text(pcall(...))
end

-- Lua's own xpcall would run `handle` without the watchdog, if the watchdog had raised the error.
local function handled(handle, is_done, ...)
  if is_done then
    return is_done, ...
  end
  return is_done, (handle((...)))
end

function globals.xpcall(run, handle)
  return handled(handle, caught(pcall(run)))
end

-- Coroutines

-- Lua makes these strings for a coroutine outside of any protected call, and would end the process if it lacked the memory. As long as
-- they exist, that takes none.
host.coroutine_errors = { "C stack overflow", "error in error handling" }

-- Each coroutine counts its instructions from 0, so many short ones would never meet the watchdog.
function coroutine.resume(...)
  check()
  return caught(resume(...))
end

local function raise_unless_done(is_done, ...)
  if not is_done then
    error((...))
  end
  return ...
end

function coroutine.wrap(...)
  local thread = create(...)
  return function(...)
    return raise_unless_done(coroutine.resume(thread, ...))
  end
end

-- The collector

-- The settings of the collector would outlast the script, so they stay as they are.
local ignored_options = { stop = 0, restart = 0, setpause = 200, setstepmul = 200 }

function globals.collectgarbage(option)
  check()
  return ignored_options[option] or collectgarbage(option)
end

-- The compiler

-- Compiling can take quadratic time, so the compiler gets a long text in pieces, with a look at the clock before each.
local PIECE = host.compile_piece_bytes
local function load_in_pieces(text, name)
  local done = 0
  return load(function()
    if done < #text then
      check_time()
    end
    done = done + PIECE
    return sub(text, done - PIECE + 1, done)
  end, name)
end

-- Returns a function that has the globals of scripts, or nil and a message.
local function load_text(text, name)
  -- Lua would run compiled code without verifying it. After a space, it is a syntax error.
  if sub(text, 1, 1) == "\27" then
    text = " " .. text
  end
  local chunk, why = (#text > PIECE and load_in_pieces or loadstring)(text, name)
  if not chunk then
    return nil, (error_value(why))
  end
  return setfenv(chunk, globals._G)
end

function globals.loadstring(text, name)
  check()
  if type(text) ~= "string" and type(text) ~= "number" then
    error("bad argument #1 to 'loadstring' (string expected, got " .. type(text) .. ")")
  end
  return load_text(tostring(text), name or text)
end

-- The reader finishes before the compiler starts, which is not safe against Lua code that runs meanwhile.
local function read_all(reader)
  local pieces = {}
  for piece in reader do
    if piece == "" then
      break
    elseif type(piece) ~= "string" and type(piece) ~= "number" then
      error("reader function must return a string")
    end
    pieces[#pieces + 1] = piece
  end
  return concat(pieces)
end

function globals.load(reader, name)
  if type(reader) ~= "function" then
    error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ")")
  end
  local is_read, text = caught(pcall(read_all, reader))
  if not is_read then
    return nil, text
  end
  return load_text(text, name or "=(load)")
end

-- Returns the function of a script, or an error reply.
local function compile(text)
  local script, why = load_text(text, "@user_script")
  return script or { err = "ERR Error compiling script (new function): " .. why }
end

-- Running a script

local error_line
local function note_line(failure)
  error_line = script_line()
  return failure
end

local function error_reply(failure, name)
  local message = type(failure) ~= "table" and "ERR " .. tostring(failure) or rawget(failure, "err")
  if type(message) ~= "string" and type(message) ~= "number" then
    message = "ERR unknown error"
  end
  return { err = message .. " script: " .. name .. ", on @user_script:" .. error_line .. "." }
end

local function run(script, name, keys, arguments, raising_call, returning_call)
  globals.KEYS, globals.ARGV, redis.call, redis.pcall, error_line = keys, arguments, raising_call, returning_call, 1
  local is_done, answer = xpcall(script, note_line)
  globals.KEYS, globals.ARGV, redis.call, redis.pcall = false, false, false, false
  if is_done then
    return answer
  end
  return error_reply(error_value(answer, error_line), name)
end

return compile, run
