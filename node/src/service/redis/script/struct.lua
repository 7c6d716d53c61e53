-- The `struct` library, with the sizes of a 64-bit little-endian machine. Unlike `string.pack`, it lets integers wrap
-- around, and `c0` takes its length from the string or from the number before it.
local pack, read, sub, rep = string.pack, string.unpack, string.sub, string.rep
local SIZES = { b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1, s = 0 }
local MAX_INTEGER_BYTES = 32

-- Calls `visit` with each field's option, size, byte order, offset and padding. It returns the size if that differs.
local function walk(layout, offset, visit)
  local order, alignment = "<", 1
  for option, digits in string.gmatch(layout, "([^ ])(%d*)") do
    local number = tonumber(digits)
    if option == "!" then
      alignment = number or 8
      assert(math.frexp(alignment) == 0.5, "alignment is not a power of 2")
    elseif option == "<" or option == ">" then
      order = option
    elseif not SIZES[option] or number and not string.find("ciI", option) then
      error("invalid format option '" .. option .. digits .. "'", 3)
    else
      local size = number or SIZES[option]
      assert(option == "c" or size <= MAX_INTEGER_BYTES, "integral size is larger than limit of 32")
      local padding = (option == "c" or size == 0) and 0 or -offset % math.min(size, alignment)
      offset += padding
      offset += visit(option, size, order, offset, padding) or size
    end
  end
  return offset
end

local function ordered(bytes, order)
  return order == ">" and string.reverse(bytes) or bytes
end

struct = {}

function struct.pack(layout, ...)
  local values, used, parts = { ... }, 0, {}
  walk(layout, 0, function(option, size, order, _, padding)
    used += option == "x" and 0 or 1
    local value, bytes = values[used], "\0"
    if option == "c" or option == "s" then
      assert(string.len(value) >= size, "string too short")
      bytes = sub(value, 1, size > 0 and size or -1) .. (option == "s" and "\0" or "")
    elseif option == "f" or option == "d" then
      bytes = pack(order .. option, value)
    elseif option ~= "x" then
      value = math.modf(value)
      bytes = pack("<I4I4", value % 2 ^ 32, value // 2 ^ 32 % 2 ^ 32) .. rep("\0", size - 8)
      bytes = ordered(sub(bytes, 1, size), order)
    end
    table.insert(parts, rep("\0", padding) .. bytes)
    return #bytes
  end)
  return table.concat(parts)
end

function struct.unpack(layout, data, start)
  local values, offset = {}, (start or 1) - 1
  assert(offset >= 0, "offset must be 1 or greater")
  offset = walk(layout, offset, function(option, size, order, at)
    if option == "s" then
      size = assert(string.find(data, "\0", at + 1, true), "unfinished string in data") - at
    elseif option == "c" and size == 0 then
      size = assert(tonumber(table.remove(values) or ""), "format 'c0' needs a previous size")
    end
    assert(size >= 0 and at + size <= string.len(data), "data string too short")
    local bytes = sub(data, at + 1, at + size)
    if option == "c" or option == "s" then
      table.insert(values, option == "s" and sub(bytes, 1, -2) or bytes)
    elseif option == "f" or option == "d" then
      table.insert(values, (read(order .. option, bytes)))
    elseif option ~= "x" then
      local integer = (string.lower(option) == option and "<i" or "<I") .. math.min(size, 8)
      table.insert(values, (read(integer, ordered(bytes, order))))
    end
    return size
  end)
  table.insert(values, offset + 1)
  return unpack(values)
end

function struct.size(layout)
  return walk(layout, 0, function(option, size)
    assert(size > 0, "option '" .. option .. "' has no fixed size")
  end)
end
