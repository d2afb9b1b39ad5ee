-- The table `redis`. Each run adds `call` and `pcall`.

local host = ...
local error, select, tonumber, type = error, select, tonumber, type
local match, floor = string.match, math.floor

local redis = {
  REDIS_VERSION = host.version, REDIS_VERSION_NUM = host.version_number,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_ALL = 3, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_NONE = 0,
}
host.redis = redis

local function expect(condition, message)
  if not condition then
    error({ err = "ERR " .. message })
  end
end

local function is_one_string(...)
  return select("#", ...) == 1 and type((...)) == "string"
end

-- The first word is the code of the error. A single word gets the code ERR.
function redis.error_reply(...)
  if not is_one_string(...) then
    return { err = "ERR wrong number or type of arguments" }
  end
  local text = match(..., "^%-?(%Z*)")
  local code, message = match(text, "^([^ ]*) (.*)")
  return { err = (code or "ERR") .. " " .. (match(message or text, "[^\r\n].*%f[\r\n%z]") or "") }
end

function redis.status_reply(...)
  return is_one_string(...) and { ok = ... } or { err = "ERR wrong number or type of arguments" }
end

function redis.sha1hex(...)
  expect(select("#", ...) == 1, "wrong number of arguments")
  return host.sha1hex((type(...) == "string" or type(...) == "number") and ... or "")
end

function redis.setresp(...)
  expect(select("#", ...) == 1, "redis.setresp() requires one argument.")
  local version = floor(tonumber((...)) or 0)
  expect(version == 2 or version == 3, "RESP version must be 2 or 3.")
  host.setresp(version)
end

function redis.acl_check_cmd(...)
  return redis.call(host.IS_ALLOWED, ...)
end

-- Writes nothing, since a script may run several times.
function redis.log(...)
  expect(select("#", ...) >= 2, "redis.log() requires two arguments or more.")
  local level = tonumber((...))
  expect(level, "First argument must be a number (log level).")
  expect(level > -1 and level < 4, "Invalid debug level.")
end

-- Has no effect: every write is replicated.
function redis.set_repl(...)
  expect(select("#", ...) == 1, "redis.set_repl() requires one argument.")
  local flags = tonumber((...)) or 0
  expect(flags > -1 and flags < 4, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
end

function redis.replicate_commands()
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end
