"""Scripts compute what they compute in Redis."""

import json
import random

from wire import Wire

NUMBERS = "{0, -1, 1.1 * 100, 1 / 3, 1e14 - 1, 1e14, -1e15, 2^53, 1e-5, 1e100, 1 / 0, 1767000000.123456}"
AS_TEXT = [
    "tostring(n)",
    "'a' .. n .. 'b' .. n + 1 .. -n",
    "n..n",
    "table.concat({n, 'x', n}, n)",
    "string.format('%%%s %.17g %5s %q', n, n, n, n)",
    "string.len(n) .. string.sub(n, -3) .. string.rep(n, 2) .. string.upper(n) .. string.byte(n, -1)",
    "('a'):gsub('a', n) .. ('a'):gsub('a', {a = n}) .. ('a'):gsub('a', function() return n end)",
    "redis.sha1hex(n)",
    "redis.call('ECHO', n)",
    "select(2, pcall(cjson.encode, {n})):gsub('.*Cannot', '')",
    "cmsgpack.pack(n) .. cmsgpack.unpack(cmsgpack.pack(n))",
]
SCRIPTS = [
    *(f"local all = {{}} for i, n in ipairs({NUMBERS}) do all[i] = {text} end return all" for text in AS_TEXT),
    "redis.log(redis.LOG_DEBUG, 'got', false, nil, {}) redis.set_repl(redis.REPL_ALL) return _VERSION",
    "local function f(a, ...) return {a, arg.n, arg[2]} end return f(1, 2, 3)",
    "return {math.mod(-7, 3), -7 % 3, string.gfind('ab', '.')(), collectgarbage(), table.getn({1})}",
    r"""return {'..', "\"..\\", [==[ ]] .. ]==], '\x41\z\u\65\\x'} --[[ ' ]] -- " ..""",
    "return setmetatable({}, {__concat = function(_, text) return text end}) .. 'own'",
    "return {(pcall(function() return 'a' .. nil end)), (pcall(function() return {} .. 'a' end)), 'b' .. 1}",
    "return " + " .. ".join(["ARGV[1]"] * 150),
    "return {('a.b'):gsub('%.', '%-%%%0')}",
    "return {(pcall(unpack, {}, 1, 7990)), (pcall(function() return unpack({}, 1, 8000) end))}",
    "math.randomseed('-77') return {tostring(math.random()), math.random(1000), math.random(-5, 1e9)}",
    "return {bit.tobit(2^32 + 2.5), bit.bor(1.5, '8'), bit.lshift(1, 31), bit.tohex(-2, -4), bit.arshift(-9, 1)}",
    r"""return cjson.decode('["\255\n", "\\ud83d\\ude00\\u00e9\\/\\b", 0x10, 01, [], true] ')""",
    r"return cjson.encode({'\0\8\12\127\255/', {}, {[3] = 1}, {a = cjson.null}, {[1.5] = 1}})",
    *(f"return (pcall(cjson.decode, '{text}'))" for text in ["", "[1,]", "{1:2}", '"a', "1 2", "nul", "[" * 2_000]),
    "return (pcall(cjson.encode, {[100] = 1}))",
    "local all = {} for i = 0, 62 do all[i + 1] = {2^i, 2^i - 1, -2^i, -2^i - 1} end "
    "return {cmsgpack.pack(all), cmsgpack.unpack(cmsgpack.pack(all))}",
    "local all = {} for i, n in ipairs({0, 31, 32, 255, 256, 65536}) do all[i] = ('x'):rep(n) end "
    "return {cmsgpack.pack(all, nil, true, {a = {}}, {[2] = 0.5}), cmsgpack.unpack(cmsgpack.pack(all, 1))}",
    r"return {{cmsgpack.unpack_one('\1\2', 1)}, {cmsgpack.unpack_limit('\1\2\3', 2)}}",
    r"return {(pcall(cmsgpack.unpack, '\221\255\255\255\255')), (pcall(cmsgpack.unpack, '\193'))}",
    "local s = struct.pack('dLc0', 1.5, 3, 'abc') return {s, struct.unpack('dLc0', s)}",
    "local f = '>b i3 !4 x H <l s c2 f B' local s = struct.pack(f, -2, -70000, 65537, -5, 'ab', 'xyz', 2, '7') "
    "return {s, struct.size('!bdh'), struct.unpack(f, s)}",
    "return {(pcall(struct.unpack, 'i', 'ab')), (pcall(struct.pack, 'q', 1)), struct.unpack('B', 'ab', 2)}",
    "redis.call('MSET', 'p:1', 1, 'p:2', 1, 'q', 1) local keys = redis.call('KEYS', 'p:*') table.sort(keys) "
    "return {keys, redis.call('SCAN', 0, 'MATCH', 'q'), redis.call('DEL', unpack(keys))}",
    "local start = os.clock() for i = 1, 1000 do end return {type(start), os.clock() >= start, type(os.time)}",
    "return {redis.REDIS_VERSION_NUM >= 0x080200, redis.REDIS_VERSION:match('^8%.')}",
    "local all = {} for i = -9, 21 do all[i + 10] = redis.call('ECHO', tonumber('1.25e' .. i)) end return all",
    "for i = 1, 10000 do redis.call('HSET', 'h', 'field:' .. i, i) end return redis.call('HLEN', 'h')",
]


def test_scripts_agree_with_redis(wires: list[Wire], real: Wire) -> None:
    commands = [["EVAL", script, 0, "a"] for script in SCRIPTS]
    wanted = real.pipeline(commands)
    assert [reply for reply in wanted if str(reply).startswith("-ERR")] == []
    assert [it for it in zip(SCRIPTS, wanted, wires[0].pipeline(commands), strict=True) if it[1] != it[2]] == []


def test_json_numbers_keep_all_their_digits(wires: list[Wire]) -> None:
    draw = random.Random(1)
    times = [1.7e9 + draw.random() * 1e8 for _ in range(500)]
    script = "local all = cjson.decode(ARGV[1]) for i, n in ipairs(all) do all[i] = ('%.17g'):format(n) end return all"
    assert [float(text) for text in wires[0]("EVAL", script, 0, json.dumps(times))] == times


def test_a_script_leaves_no_setting_or_seed_to_the_next(wires: list[Wire]) -> None:
    change = ["EVAL", "cjson.encode_number_precision(2) math.randomseed(1) return cjson.encode(1.234)", 0]
    look = ["EVAL", "return {cjson.encode(1.234), math.random() .. math.random()}", 0]
    changed, first, _, second = wires[0].pipeline([change, look] * 2)
    assert (changed, first[0]) == (b"1.2", b"1.234")
    assert first[1] != second[1]


def test_a_limit_that_redis_lacks_cannot_be_caught(wires: list[Wire]) -> None:
    script = "redis.call('SET', 'half', 1) pcall(redis.call, 'SET', ('k'):rep(9000), 1) return 1"
    assert str(wires[0]("EVAL", script, 0)).startswith("-ERR")
    assert "no geospatial" in wires[0]("EVAL", "redis.call('SET', 'half', 1) redis.call('GEOADD', 'g', 1, 1, 'a')", 0)
    assert wires[0]("DBSIZE") == 0
