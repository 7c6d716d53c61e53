-- Sets up the globals of scripts, and returns the function that runs one. Nothing that a script can reach is writable,
-- so no script leaves anything behind for the next.
local native = ...
local info, raw_pcall, randomseed = debug.info, pcall, math.randomseed

-- Of the script that is running: runs a command, and returns its reply and whether that is an error.
local invoke
local protocol = 2

local function fail(message)
  error({ err = "ERR " .. message }, 0)
end

local function is_text(value)
  return type(value) == "string" or type(value) == "number"
end

-- Native functions return a result, or nothing and a message.
local function checked(call)
  return function(...)
    local result, message = call(...)
    if message then
      error(message, 3)
    end
    return result
  end
end

redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = native.version, REDIS_VERSION_NUM = 0,
}
for part in string.gmatch(native.version, "%d+") do
  redis.REDIS_VERSION_NUM = redis.REDIS_VERSION_NUM * 256 + tonumber(part)
end

os = { clock = native.clock }

-- Each string takes a slot of a stack that mlua cannot grow beyond a million.
local function command(...)
  if select("#", ...) > 2 ^ 18 then
    native.stop("a command may have 262144 arguments")
  end
  return invoke(protocol, ...)
end

function redis.call(...)
  local reply, failed = command(...)
  if failed then
    error(reply, 0)
  end
  return reply
end

function redis.pcall(...)
  return (command(...))
end

function redis.error_reply(text)
  if type(text) ~= "string" then
    return { err = "ERR wrong number or type of arguments" }
  end
  text = string.gsub(text, "^%-", "")
  return { err = string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.status_reply(text)
  if type(text) ~= "string" then
    return { err = "ERR wrong number or type of arguments" }
  end
  return { ok = text }
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then
    fail("wrong number of arguments")
  end
  return native.sha1hex(is_text(...) and tostring(...) or "")
end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then
    fail("RESP version must be 2 or 3.")
  end
  protocol = version
end

function redis.log(level, ...)
  if not tonumber(level) or select("#", ...) == 0 then
    fail("redis.log() requires a level and a message.")
  end
  local words = {}
  for _, word in { ... } do
    if is_text(word) then
      table.insert(words, word)
    end
  end
  native.log(table.concat(words, " "))
end

-- Only a script's effects are ever replicated, as in Redis.
function redis.replicate_commands()
  return true
end

-- Every write is replicated, whatever a script asks for.
function redis.set_repl(flags)
  if type(flags) ~= "number" or flags < redis.REPL_NONE or flags > redis.REPL_ALL then
    fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

-- As in Redis outside its debugger.
function redis.breakpoint()
  return false
end
function redis.debug() end

local JSON_DEFAULTS = {
  decode_max_depth = 1000, encode_max_depth = 1000, encode_number_precision = 14,
  encode_invalid_numbers = false, encode_keep_buffer = true, encode_sparse_array = false,
}
-- The settings of the script that is running.
local json = JSON_DEFAULTS
local encode, decode = checked(native.encode), checked(native.decode)
cjson = { null = native.null }
for name in JSON_DEFAULTS do
  cjson[name] = function(value)
    if value ~= nil then
      json = table.clone(json)
      json[name] = value ~= "off" and value
    end
    return json[name]
  end
end
function cjson.encode(value)
  return encode(value, json)
end
function cjson.decode(text)
  if not is_text(text) then
    error("bad argument #1 to 'decode' (string expected, got " .. type(text) .. ")", 2)
  end
  return decode(tostring(text), json.decode_max_depth)
end

local pack_value, unpack_value = checked(native.pack), checked(native.unpack)
cmsgpack = {}
function cmsgpack.pack(...)
  local values = table.pack(...)
  assert(values.n > 0, "MessagePack pack needs input.")
  for index = 1, values.n do
    values[index] = pack_value(values[index])
  end
  return table.concat(values, "", 1, values.n)
end
function cmsgpack.unpack_limit(bytes, limit, offset)
  local values, count, length = {}, 0, string.len(bytes)
  offset = offset or 0
  assert(limit >= 0 and offset >= 0 and offset <= length, "Invalid offset or limit to unpack with.")
  while offset < length and count < limit do
    local found = unpack_value(bytes, offset)
    count += 1
    offset, values[count] = found[1], found[2]
  end
  return offset < length and offset or -1, unpack(values, 1, count)
end
function cmsgpack.unpack_one(bytes, offset)
  return cmsgpack.unpack_limit(bytes, 1, offset)
end
function cmsgpack.unpack(bytes)
  return select(2, cmsgpack.unpack_limit(bytes, math.huge))
end

-- LuaBitOp: like bit32, but with signed results, and with shifts modulo 32.
local unsigned = bit32
local function signed(number)
  return number >= 2 ^ 31 and number - 2 ^ 32 or number
end
-- To the nearest integer, ties to even: the sum has no bits for a fraction.
local function rounded(number, ...)
  number = number + 1.5 * 2 ^ 52 - 1.5 * 2 ^ 52
  if select("#", ...) == 0 then
    return number
  end
  return number, rounded(...)
end
bit = {}
for name, original in { band = "band", bor = "bor", bxor = "bxor", bnot = "bnot", tobit = "bor", bswap = "byteswap" } do
  bit[name] = function(...)
    return signed(unsigned[original](rounded(...)))
  end
end
for name, original in { lshift = "lshift", rshift = "rshift", arshift = "arshift", rol = "lrotate", ror = "rrotate" } do
  bit[name] = function(number, places)
    return signed(unsigned[original](rounded(number), rounded(places) % 32))
  end
end
function bit.tohex(number, digits)
  digits = digits or 8
  local text = string.format(digits < 0 and "%08X" or "%08x", unsigned.bor(rounded(number)))
  return string.sub(text, 9 - math.min(math.abs(digits), 8))
end

-- As in Redis, a script that catches the error of a command gets its text.
local function unwrapped(ok, ...)
  local problem = ...
  if not ok and type(problem) == "table" and type(rawget(problem, "err")) == "string" then
    return false, problem.err
  end
  return ok, ...
end
-- Redis has no limit of memory, so no script may catch ours and go on.
local function within_memory(ok, ...)
  if not ok and (...) == "not enough memory" then
    native.stop((...))
  end
  return ok, ...
end
function pcall(...)
  return unwrapped(within_memory(raw_pcall(...)))
end
local raw_xpcall = xpcall
function xpcall(call, handler, ...)
  local function handle(problem)
    within_memory(false, problem)
    return handler(problem)
  end
  return within_memory(raw_xpcall(call, handle, ...))
end

-- The time limit cannot interrupt these, so they are bounded, or made to call back into Lua.
local raw_find, raw_sort, raw_move = string.find, table.sort, table.move
string.split = nil
function string.find(text, pattern, ...)
  if type(text) == "string" and type(pattern) == "string" and (#text - #pattern) * #pattern > 2 ^ 30 then
    native.stop("the text and the pattern are too long to search")
  end
  return raw_find(text, pattern, ...)
end
local function less(one, other)
  return one < other
end
function table.sort(list, before)
  return raw_sort(list, before or less)
end
function table.move(from, first, last, ...)
  if last - first > 2 ^ 20 then
    native.stop("too many elements to move")
  end
  return raw_move(from, first, last, ...)
end

local allowed = {}
for name in string.gmatch([[_G _VERSION __join __pack assert bit cjson cmsgpack collectgarbage error gcinfo getmetatable
    ipairs math next os pairs pcall rawequal rawget rawset redis select setmetatable string struct table tonumber tostring
    type unpack xpcall]], "%S+") do
  allowed[name] = true
end
for name in table.clone(_G) do
  if not allowed[name] then
    _G[name] = nil
  end
end
setmetatable(_G, table.freeze({
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}))

local line
local function locate(problem)
  for level = 2, 20 do
    local source, at = info(level, "sl")
    if source == "user_script" then
      line = at
      break
    end
  end
  return problem
end

-- Returns whether the script succeeded, its result or error, the line of the error, and its version of RESP.
return function(script, commands, seed, keys, arguments)
  invoke, protocol, line, json = commands, 2, 1, JSON_DEFAULTS
  randomseed(seed)
  local ok, result = raw_xpcall(script, locate, keys, arguments)
  -- A script that ends halfway through a concatenation must not leave its operand to the next.
  local _ = "" .. __join .. ""
  invoke = nil
  return ok, result, line, protocol
end
