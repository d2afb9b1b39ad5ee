-- Calls one library with random input, and returns a line for each call. ARGV has the library, a seed and the number of calls.
-- The same seed gives the same input in Redis, so the lines must be equal too.

math.randomseed(tonumber(ARGV[2]))
local random = math.random

local function pick(choices)
  return choices[random(#choices)]
end

local function pieces(choices, count_max)
  local chosen = {}
  for i = 1, random(0, count_max) do
    chosen[i] = pick(choices)
  end
  return table.concat(chosen)
end

local function show(value)
  if type(value) == "table" then
    local fields = {}
    for key, field in pairs(value) do
      if type(key) == "table" then
        return "a table whose order depends on addresses"
      end
      fields[#fields + 1] = show(key) .. "=" .. show(field)
    end
    return "{" .. table.concat(fields, ",") .. "}#" .. #value
  elseif type(value) == "number" then
    return value ~= value and "nan" or string.format("%.17g", value)
  end
  return type(value) == "string" and string.format("%q", value) or tostring(value)
end

local function show_all(...)
  local shown = {}
  for i = 1, select("#", ...) do
    shown[i] = show((select(i, ...)))
  end
  return table.concat(shown, " ")
end

local lines = {}
-- Returns the first result.
local function try(call, ...)
  local before = show_all(...)
  local function note(is_done, ...)
    lines[#lines + 1] = before .. " -> " .. (is_done and show_all(...) or "error " .. (...):gsub("^user_script:%d+: ", ""):gsub("'[%w_?]+' %(", "("))
    return is_done and (...)
  end
  return note(pcall(call, ...))
end

local function number()
  local sign = pick({ 1, 1, -1 })
  return sign * pick({ random(0, 40), 2 ^ random(0, 62) + random(-1, 1), random() * 10 ^ random(-8, 17), random(1000) / 8 })
end

local function value(depth)
  local kind = random(depth > 0 and 8 or 5)
  if kind <= 2 then
    return number()
  elseif kind <= 4 then
    return pieces({ "a", "key", "\0", "\n", '"', "/", "\\", "\127", "\200", "\8" }, 12)
  elseif kind == 5 then
    return pick({ true, false, cjson.null, 1 / 0, 1e300 })
  end
  local list = {}
  for i = 1, random(0, pick({ 3, 18 })) do
    list[kind == 6 and i or pick({ i, i, random(25), kind == 8 and pick({ "a", "b", "id", 0, 1.5 }) or i })] = value(depth - 1)
  end
  return list
end

-- Cuts a text, or replaces or adds some bytes.
local function damage(text, choices)
  local at = random(0, #text)
  return text:sub(1, at) .. pieces(choices, 2) .. (random(4) > 1 and text:sub(at + random(2)) or "")
end

local calls = {}

local JSON = {
  "{", "}", "[", "]", ":", ",", '"', '"a"', " ", "\\", "\\u", "00e9", "\\ud83d", "\\ude00", "\\n", "true", "null", "fals", "-", "+",
  "0", "1", "12", ".", "e", "E-", "0x", "f", "p", "inf", "inity", "NaN", "\0", "\t",
}
function calls.cjson()
  local json = cjson.new()
  json.encode_number_precision(pick({ 14, 14, random(14) }))
  json.encode_sparse_array(random(2) == 1, random(0, 3), random(0, 12))
  json.encode_invalid_numbers(pick({ false, true, "null" }))
  json.decode_invalid_numbers(random(3) > 1)
  json.encode_max_depth(random(2, 9))
  json.decode_max_depth(random(1, 9))
  local text = try(json.encode, value(3)) or "[]"
  try(json.decode, text)
  try(json.decode, damage(text, JSON))
  try(json.decode, pick({ "", "[", '"' }) .. pieces(JSON, 5) .. pick({ "", "]", '"' }))
end

local BYTES = {}
for byte = 0x80, 0xe0 do
  BYTES[#BYTES + 1] = string.char(byte) .. pick({ "", "\0", "\0\1", "\1" })
end
function calls.cmsgpack()
  local packed = try(cmsgpack.pack, value(3), value(1))
  try(cmsgpack.unpack, packed)
  try(cmsgpack.unpack, damage(packed, BYTES))
  try(cmsgpack.unpack_one, packed, random(-1, 4))
  try(cmsgpack.unpack_limit, packed, random(0, 3), random(0, 2))
end

local FORMATS = { "b", "B", "h", "H", "l", "L", "T", "i", "I3", "i5", "I9", "f", "d", "x", "s", "c", "c2", "Bc0", "<", ">", "!", "!4", "!3", " " }
function calls.struct()
  local format = pieces(FORMATS, 5)
  local packed = try(struct.pack, format, random(0, 3), number(), number(), number(), pick({ "text", 7 }))
  try(struct.unpack, format, packed or "short")
  try(struct.unpack, pieces(FORMATS, 3), packed or "", random(0, 4))
  try(struct.size, format)
end

function calls.bit()
  local names = { "tobit", "bnot", "bswap", "tohex", "band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror" }
  try(bit[pick(names)], number(), pick({ number(), random(-9, 40), "12", "x" }))
end

local ITEMS = {
  "a", "a", "b", ".", ".", "%a", "%d", "%S", "%p", "%z", "%.", "[ab]", "[^a]", "[a-c]", "[%d-]", "[]]", "[a-]", "*", "*", "+", "-", "?", "(.)",
  "(a*)", "(.-)", "(", ")", "()", "%1", "%2", "%b()", "%f[%w]", "%f[%z]", "^", "$", "%", "[", "]", "%b", "%f", "\0",
}
local function all_matches(text, pattern)
  local found = {}
  for first, second in string.gmatch(text, pattern) do
    found[#found + 1] = { first, second }
  end
  return found
end
local function replace_by_function(text, pattern, count)
  return string.gsub(text, pattern, function(first, second) return first ~= "b" and "<" .. first .. (second or "") .. ">" end, count)
end
function calls.patterns()
  local text = pieces({ "a", "a", "b", "c", "1", " ", "(", ")", "-", "]", ".", "\0", "^" }, 10)
  local pattern = pick({ "", "", "^" }) .. pieces(ITEMS, 4)
  try(string.find, text, pattern, pick({ 1, random(-12, 12) }), random(8) == 1)
  try(string.match, text, pattern, pick({ 1, random(-12, 12) }))
  try(all_matches, text, pattern)
  try(string.gsub, text, pattern, pieces({ "x", "%0", "%1", "%2", "%%", "%" }, 3), pick({ 99, random(-1, 3) }))
  try(replace_by_function, text, pattern, pick({ 99, random(-1, 3) }))
  -- With a table, Lua overlooks an unfinished capture after the first one.
  if try(replace_by_function, text, pattern) then
    try(string.gsub, text, pattern, { a = "A", b = false, [1] = 1.5, c = {} })
  end
end

for _ = 1, tonumber(ARGV[3]) do
  calls[ARGV[1]]()
end
return lines
