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

-- Native functions return a result, or nothing and a message.
local function checked(call)
  return function(...)
    local result, message = call(...)
    if message then
      error(message, 2)
    end
    return result
  end
end

redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REDIS_VERSION = "7.0.0", REDIS_VERSION_NUM = 0x070000,
}

function redis.call(...)
  local reply, failed = invoke(protocol, ...)
  if failed then
    error(reply, 0)
  end
  return reply
end

function redis.pcall(...)
  return (invoke(protocol, ...))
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
  return native.sha1hex(tostring((...)))
end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then
    fail("RESP version must be 2 or 3.")
  end
  protocol = version
end

function redis.log(level, ...)
  if type(level) ~= "number" or select("#", ...) == 0 then
    fail("redis.log() requires a level and a message.")
  end
  native.log(table.concat({ ... }, " "))
end

-- Only a script's effects are ever replicated, as in Redis 7.
function redis.replicate_commands()
  return true
end

cjson = { encode = checked(native.encode), decode = checked(native.decode), null = native.null }

-- LuaBitOp: like bit32, but with signed results, and with shifts modulo 32.
local unsigned = bit32
local function signed(number)
  return number >= 2 ^ 31 and number - 2 ^ 32 or number
end
bit = {}
for name, original in { band = "band", bor = "bor", bxor = "bxor", bnot = "bnot", tobit = "bor", bswap = "byteswap" } do
  bit[name] = function(...)
    return signed(unsigned[original](...))
  end
end
for name, original in { lshift = "lshift", rshift = "rshift", arshift = "arshift", rol = "lrotate", ror = "rrotate" } do
  bit[name] = function(number, places)
    return signed(unsigned[original](number, places % 32))
  end
end
function bit.tohex(number, digits)
  digits = digits or 8
  local text = string.format(digits < 0 and "%08X" or "%08x", unsigned.bor(number))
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
function pcall(...)
  return unwrapped(raw_pcall(...))
end

-- The time limit cannot interrupt these, so they are bounded, or made to call back into Lua.
local raw_find, raw_sort, raw_move = string.find, table.sort, table.move
string.split = nil
function string.find(text, pattern, ...)
  if type(text) == "string" and type(pattern) == "string" and (#text - #pattern) * #pattern > 2 ^ 30 then
    error("the text and the pattern are too long to search", 2)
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
    error("too many elements to move", 2)
  end
  return raw_move(from, first, last, ...)
end

local allowed = {}
for name in string.gmatch([[_G _VERSION assert bit cjson error getmetatable ipairs math next pairs pcall rawequal rawget
    rawset redis select setmetatable string table tonumber tostring type unpack xpcall]], "%S+") do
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
  invoke, protocol, line = commands, 2, 1
  randomseed(seed)
  local ok, result = xpcall(script, locate, keys, arguments)
  invoke = nil
  return ok, result, line, protocol
end
