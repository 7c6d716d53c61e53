-- Makes Luau's libraries compute what those of Lua 5.1 do. Above all, a number becomes text with 14 digits, not 17.
local raw_tostring, raw_unpack, raw_concat, pack = tostring, unpack, table.concat, table.pack
local format, gsub, gmatch, find = string.format, string.gsub, string.gmatch, string.find

_VERSION = "Lua 5.1"

-- Both write a short integer alike, and Luau is faster.
local function differs(value)
  return type(value) == "number" and not (value % 1 == 0 and value < 1e14 and value > -1e14)
end

local function text(value)
  return differs(value) and format("%.14g", value) or value
end

function tostring(value)
  return raw_tostring(text(value))
end

-- `a .. __join .. b` is evaluated from the right, and no other code runs between its two steps.
local join, right = {}, nil
__join = setmetatable(join, table.freeze({
  __concat = function(left, value)
    local is_first_step = rawequal(left, join)
    if not is_first_step then
      value = left
    end
    if type(value) == "number" then
      value = text(value)
    elseif type(value) ~= "string" then
      error("attempt to concatenate a " .. type(value) .. " value", 2)
    end
    if is_first_step then
      right = value
      return join
    end
    value, right = value .. right, nil
    return value
  end,
}))
__pack = pack

function table.concat(list, separator, first, last)
  local copy
  for index = first or 1, last or #list do
    local item = rawget(list, index)
    if item == nil then
      break
    elseif type(item) == "number" and differs(item) then
      if not copy then
        copy = {}
        for key, value in next, list do
          copy[key] = value
        end
      end
      copy[index] = text(item)
    end
  end
  return raw_concat(copy or list, text(separator), first, last)
end

function string.format(template, ...)
  local values, at = pack(...), 0
  for conversion in gmatch(template, "%%[-+ #%d.]*(.)") do
    if conversion ~= "%" then
      at += 1
      if conversion == "s" or conversion == "q" then
        values[at] = text(values[at])
      end
    end
  end
  return format(text(template), raw_unpack(values, 1, values.n))
end

function string.gsub(subject, pattern, replacement, limit)
  local replace = text(replacement)
  if type(replacement) == "function" then
    replace = function(...)
      return text((replacement(...)))
    end
  elseif type(replacement) == "table" then
    replace = function(key)
      return text(replacement[key])
    end
  elseif type(replacement) == "string" and find(replacement, "%%[^%d%%]") then
    -- Lua 5.1 lets a percent sign escape anything.
    replace = gsub(replacement, "%%(%D)", function(escaped)
      return escaped ~= "%" and escaped
    end)
  end
  return gsub(text(subject), text(pattern), replace, limit)
end

for _, name in { "byte", "find", "gmatch", "len", "lower", "match", "rep", "reverse", "sub", "upper" } do
  local original = string[name]
  string[name] = function(subject, ...)
    return original(type(subject) == "number" and text(subject) or subject, ...)
  end
end
string.gfind, math.mod = string.gmatch, math.fmod

-- Libraries probe for this limit to size their batches.
function unpack(list, first, last)
  if (last or #list) - (first or 1) + 1 >= 8000 then
    error("too many results to unpack", 2)
  end
  return raw_unpack(list, first, last)
end
table.unpack = unpack

-- The collector is shared with later scripts, so it takes no orders.
function collectgarbage(option)
  return option == "step" or option == "count" and gcinfo() or 0
end

-- POSIX's lrand48, as in Redis, so that a seed gives the same numbers. The state is two halves of 24 bits.
local high, low = 0, 0
function math.randomseed(seed)
  seed = math.modf(seed) % 2 ^ 32
  high, low = seed // 2 ^ 8, seed % 2 ^ 8 * 2 ^ 16 + 0x330E
end
function math.random(from, to)
  local product = low * 0xECE66D + 0xB
  high, low = (high * 0xECE66D + low * 0x5DE + product // 2 ^ 24) % 2 ^ 24, product % 2 ^ 24
  local fraction = (high * 2 ^ 7 + low // 2 ^ 17) % (2 ^ 31 - 1) / (2 ^ 31 - 1)
  if not from then
    return fraction
  elseif not to then
    from, to = 1, from
  end
  from, to = math.modf(from), math.modf(to)
  if from > to then
    error("bad argument to 'random' (interval is empty)", 2)
  end
  return math.floor(fraction * (to - from + 1)) + from
end
