//! Runs scripts in Luau, a dialect of Lua 5.1 that is made for untrusted code. Each thread has one VM.
//!
//! Invariants: a script reaches nothing but its [`Store`] and what `prelude.lua` allows. It gets at most [`MAX_TIME`] of
//! CPU and [`MAX_MEMORY_BYTES`]. Only bytecode that this process compiled is loaded.

use std::{cell::RefCell, collections::HashMap, rc::Rc};

use bytes::Bytes;
use mlua::{
    FromLuaMulti, Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState,
    chunk::{ChunkMode, Compiler},
};

use super::{
    Script,
    builder::{Builder, MAX_MEMORY_BYTES},
    convert,
    deadline::{Deadline, MAX_TIME},
    dialect,
    heap::HeapCharge,
    json, msgpack, sha1,
};
use crate::{
    service::broker::Sha,
    service::redis::{
        commands, notifications,
        reply::{Error, Outcome, Protocol, Reply, quote},
        store::{Store, cpu_time},
    },
};

/// With a larger heap than this, the VM collects its garbage before the next script.
const MAX_IDLE_BYTES: usize = 2 << 20;
/// If more than this is left then, it also drops its loaded scripts. Otherwise it would soon collect after every one.
const MAX_LIVE_BYTES: usize = 1 << 20;
/// Most scripts that a VM keeps loaded: several times what a large library has.
const MAX_LOADED: usize = 256;
/// Luau's error when an allocation is refused.
const OUT_OF_MEMORY: &str = "not enough memory";
const NOT_ALLOWED: Error = Error::fixed("ERR This Redis command is not allowed from script");
/// Redis would go on after these, so a script that calls one must not keep what it has written.
const ONLY_REDIS_ALLOWS: [&str; 7] = [
    "command", "flushall", "flushdb", "info", "select", "wait", "waitaof",
];

/// A script passed a bound. Its writes must be undone.
#[derive(Clone, Debug)]
pub(crate) struct Stopped(pub(crate) Error);

impl Stopped {
    fn because(why: impl std::fmt::Display) -> Self {
        Self(Error::new(format_args!(
            "the script was stopped and wrote nothing: {why}"
        )))
    }

    fn out_of_memory() -> Self {
        Self::because(format_args!(
            "a script may use {MAX_MEMORY_BYTES} bytes of memory"
        ))
    }
}

struct Vm {
    /// What the prelude returned.
    runner: Function,
    /// The scripts that it has run. Their globals are read-only, so a call changes nothing for the next.
    loaded: HashMap<Sha, Function>,
    deadline: Rc<Deadline>,
    heap: Rc<HeapCharge>,
    lua: Lua,
}

thread_local! {
    static VM: RefCell<Option<Vm>> = const { RefCell::new(None) };
}

fn compiler() -> Compiler {
    // `lua51.lua` replaces these, and Luau would call its own directly.
    Compiler::new().set_disabled_builtins(["tostring", "unpack", "table.unpack"])
}

pub(super) fn compile(body: &[u8]) -> Result<Vec<u8>, Error> {
    // On the first line, so that errors keep their line numbers.
    let compile = |body: &[u8]| compiler().compile([b"local KEYS, ARGV = ...; ", body].concat());
    // An error should quote the client's text. And a chain of over 120 `..` has enough registers only as it is.
    compile(&dialect::translate(body))
        .or_else(|_| compile(body))
        .map_err(|error| {
            let text = error.to_string();
            let text = text.trim_start_matches("syntax error: ");
            Error::new(format_args!(
                "Error compiling script (new function): user_script:{text}"
            ))
        })
}

pub(super) fn run(
    script: &Script,
    store: &mut Store<'_>,
    keys: &[Bytes],
    values: &[Bytes],
    may_write: bool,
) -> Result<Reply, Stopped> {
    let mut vm = VM
        .take()
        .map_or_else(Vm::new, Ok)
        .map_err(Stopped::because)?;
    vm.deadline.restart();
    vm.heap.begin(store.room.passive_charge());
    let reply = vm.run(script, store, keys, values, may_write);
    // A VM that stopped a script is dropped, and its memory with it.
    if vm.heap.end() {
        return Err(Stopped(store.room.refuse()));
    }
    if let Some(error) = &store.overflow {
        return Err(Stopped(error.clone()));
    }
    match vm.deadline.reason.take().as_deref() {
        Some(OUT_OF_MEMORY) => return Err(Stopped::out_of_memory()),
        Some(reason) => return Err(Stopped::because(reason)),
        None => {}
    }
    if vm.deadline.has_passed() {
        let limit = MAX_TIME.as_millis();
        return Err(Stopped::because(format_args!(
            "a script may use {limit} ms of CPU time"
        )));
    }
    let reply = reply.map_err(|error| match error.to_string() {
        text if text.contains(OUT_OF_MEMORY) => Stopped::out_of_memory(),
        text => Stopped::because(text.lines().next().unwrap_or_default()),
    })?;
    if vm.shrink().is_ok() {
        VM.set(Some(vm));
    }
    Ok(reply)
}

impl Vm {
    fn new() -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::BIT | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.set_compiler(compiler());
        let deadline = Rc::<Deadline>::default();
        lua.load(include_str!("lua51.lua"))
            .set_name("=lua51")
            .exec()?;
        lua.load(include_str!("struct.lua"))
            .set_name("=struct")
            .exec()?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let runner = prelude.call(natives(&lua, &deadline)?)?;
        lua.sandbox(true)?;
        // The sandbox leaves a writable table in front of the globals.
        lua.globals().set_readonly(true);
        lua.set_memory_limit(MAX_MEMORY_BYTES)?;
        let heap = Rc::<HeapCharge>::default();
        let (shared, charge) = (Rc::clone(&deadline), Rc::clone(&heap));
        lua.set_interrupt(move |lua: &Lua| {
            if !charge.follow(lua.used_memory()) {
                shared.expire();
            }
            shared.step().map(|()| VmState::Continue)
        });
        Ok(Self {
            runner,
            loaded: HashMap::new(),
            deadline,
            heap,
            lua,
        })
    }

    /// Only once for each script: loading costs its whole length, however little of it a call runs.
    fn load(&mut self, script: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.loaded.get(&script.sha) {
            return Ok(function.clone());
        }
        if self.loaded.len() >= MAX_LOADED {
            self.loaded.clear();
        }
        let chunk = self.lua.load(&script.bytecode[..]).set_name("@user_script");
        let function = chunk.set_mode(ChunkMode::Binary).into_function()?;
        self.loaded.insert(script.sha, function.clone());
        Ok(function)
    }

    /// Brings the heap down to [`MAX_IDLE_BYTES`]. A loaded script's closures may hold on to the values of its first call.
    fn shrink(&mut self) -> mlua::Result<()> {
        if self.lua.used_memory() > MAX_IDLE_BYTES {
            self.lua.gc_collect()?;
            if self.lua.used_memory() > MAX_LIVE_BYTES {
                self.loaded.clear();
                self.lua.gc_collect()?;
            }
        }
        Ok(())
    }

    fn run(
        &mut self,
        script: &Script,
        store: &mut Store<'_>,
        keys: &[Bytes],
        values: &[Bytes],
        may_write: bool,
    ) -> mlua::Result<Reply> {
        let function = self.load(script)?;
        let lua = &self.lua;
        let builder = Builder::new(lua);
        let (keys, values) = (builder.strings(keys)?, builder.strings(values)?);
        let seed = store.random() as i32;
        let (ok, result, line, version): (bool, Value, i64, u8) = lua.scope(|scope| {
            let invoke =
                scope.create_function_mut(|lua, (version, args): (u8, Variadic<Value>)| {
                    let outcome = call(store, &args, may_write);
                    if store.overflow.is_some() {
                        self.deadline.expire();
                    }
                    let failed = outcome.is_err();
                    let reply =
                        convert::to_lua(&Builder::new(lua), outcome.into(), protocol(version))?;
                    Ok((reply, failed))
                })?;
            // The script must run under the memory limit.
            drop(builder);
            self.runner.call((function, invoke, seed, keys, values))
        })?;
        if ok {
            // Looking up a table's fields creates their few names.
            let _builder = Builder::new(lua);
            return convert::from_lua(&result, protocol(version));
        }
        let (text, sha) = (describe(result)?, hex::encode(script.sha));
        Ok(Reply::Error(Error::verbatim(format!(
            "{text} script: {sha}, on @user_script:{line}."
        ))))
    }
}

const fn protocol(version: u8) -> Protocol {
    if version == 3 {
        Protocol::Resp3
    } else {
        Protocol::Resp2
    }
}

/// The text of what a script raised. Fails if that was no fault of its logic.
fn describe(raised: Value) -> mlua::Result<String> {
    if let Value::Error(error) = raised {
        return Err(*error);
    }
    if let Value::Table(table) = &raised
        && let Value::String(text) = table.raw_get("err")?
    {
        return Ok(text.to_string_lossy());
    }
    let text = raised.as_string().map(LuaString::to_string_lossy);
    match text.as_deref().unwrap_or("unknown error") {
        OUT_OF_MEMORY => Err(mlua::Error::MemoryError(OUT_OF_MEMORY.to_owned())),
        text => Ok(format!(
            "ERR {}",
            text.replace(
                "attempt to modify a readonly",
                "Attempt to modify a readonly"
            )
        )),
    }
}

/// What the prelude cannot do in Lua.
fn natives(lua: &Lua, deadline: &Rc<Deadline>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let sha1hex = |_: &Lua, text: LuaString| Ok(hex::encode(sha1(&text.as_bytes())));
    table.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    let log = |_: &Lua, text: LuaString| {
        tracing::debug!(text = quote(&text.as_bytes()), "a script logged");
        Ok(())
    };
    table.raw_set("log", lua.create_function(log)?)?;
    let stopped = Rc::clone(deadline);
    let stop = move |_: &Lua, reason: String| Err::<(), _>(stopped.stop(reason));
    table.raw_set("stop", lua.create_function(stop)?)?;
    table.raw_set("encode", library_function(lua, deadline, json::encode)?)?;
    table.raw_set("decode", library_function(lua, deadline, json::decode)?)?;
    table.raw_set("pack", library_function(lua, deadline, msgpack::pack)?)?;
    table.raw_set("unpack", library_function(lua, deadline, msgpack::unpack)?)?;
    let clock = |_: &Lua, (): ()| Ok(cpu_time().as_secs_f64());
    table.raw_set("clock", lua.create_function(clock)?)?;
    table.raw_set("version", commands::REDIS_VERSION)?;
    table.raw_set("null", Value::NULL)?;
    Ok(table)
}

/// Returns its error as a second result, which the prelude raises as a string that scripts can catch.
fn library_function<A: FromLuaMulti + 'static>(
    lua: &Lua,
    deadline: &Rc<Deadline>,
    function: fn(&Builder<'_>, &Deadline, A) -> mlua::Result<Value>,
) -> mlua::Result<Function> {
    let deadline = Rc::clone(deadline);
    lua.create_function(move |lua, args: A| {
        let result = function(&Builder::new(lua), &deadline, args);
        match result {
            Err(mlua::Error::RuntimeError(message)) => Ok((Value::Nil, Some(message))),
            Err(mlua::Error::MemoryError(_)) => Err(deadline.stop(OUT_OF_MEMORY.to_owned())),
            result => result.map(|value| (value, None)),
        }
    })
}

/// `redis.call`.
fn call(store: &mut Store<'_>, values: &[Value], may_write: bool) -> Outcome {
    let request = convert::request(values, |limit| store.abort(limit))?;
    let none = Error::fixed("ERR Please specify at least one argument for this redis lib call");
    let name = request.first().ok_or(none)?;
    let command = commands::find(&request).map_err(|refusal| match commands::named(name) {
        Some(_) => Error::new("Wrong number of args calling Redis command from script"),
        None => match refusal.0.split_once("': Lockstep") {
            // Redis would go on, so the script must not keep what it has written so far.
            Some((_, advice)) => store.abort(Error::new(format_args!(
                "Unknown Redis command called from script: Lockstep{advice}"
            ))),
            None => Error::new("Unknown Redis command called from script"),
        },
    })?;
    let args = commands::arguments(&request);
    // In a script, `FLUSHDB` would escape the audit log.
    match command.function().filter(|_| command.name != "flushdb") {
        Some((_, true)) if !may_write => Err(Error::new(
            "Write commands are not allowed from read-only scripts.",
        )),
        Some((function, _)) => notifications::execute(store, command, function, args),
        None if ONLY_REDIS_ALLOWS.contains(&command.name) => Err(store.abort(NOT_ALLOWED)),
        None => Err(NOT_ALLOWED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{service::cache::program::View, service::redis::reply_charge::ReplyCharge};

    /// The encoded reply of a script with one argument.
    fn eval(source: &str, argument: &'static str) -> String {
        let script = Script::compile(source.as_bytes()).unwrap();
        let (mut view, mut encoded) = (View::detached(Vec::new(), 0), Vec::new());
        let mut store = Store::of_view(&mut view, ReplyCharge::default());
        let reply = run(&script, &mut store, &[], &[Bytes::from(argument)], true).unwrap();
        reply.encode(Protocol::Resp2, &mut encoded);
        String::from_utf8(encoded).unwrap()
    }

    fn loaded() -> Option<usize> {
        VM.with_borrow(|vm| vm.as_ref().map(|vm| vm.loaded.len()))
    }

    #[test]
    fn a_loaded_script_remembers_nothing_of_its_last_call() {
        VM.set(None);
        let source = "local seen, given = {}, ARGV[1]
            local function note() seen[#seen + 1] = given return table.concat(seen) end
            return note()";
        let replies = ["a", "b", "a"].map(|argument| eval(source, argument));
        assert_eq!(replies, ["$1\r\na\r\n", "$1\r\nb\r\n", "$1\r\na\r\n"]);
        assert_eq!(loaded(), Some(1));
    }

    #[test]
    fn the_memory_limit_holds_before_and_after_native_calls() {
        for call in [
            "",
            "redis.call('ping')",
            "cjson.decode('[1]')",
            "pcall(cjson.decode, '[')",
        ] {
            let source = format!("{call} return #string.rep('x', 2^27)");
            let script = Script::compile(source.as_bytes()).unwrap();
            let mut view = View::detached(Vec::new(), 0);
            let mut store = Store::of_view(&mut view, ReplyCharge::default());
            let stopped = run(&script, &mut store, &[], &[], true).err().unwrap();
            assert!(stopped.0.0.contains("bytes of memory"), "{call}");
        }
    }

    #[test]
    fn loaded_scripts_are_bounded() {
        for nth in 0..=MAX_LOADED {
            assert_eq!(eval(&format!("return {nth}"), ""), format!(":{nth}\r\n"));
        }
        assert!(loaded().is_some_and(|count| count <= MAX_LOADED));
        let source = "local text = string.rep('x', tonumber(ARGV[1]))
            local function length() return #text end
            return select(2, pcall(length))";
        assert_eq!(eval(source, "9000000"), ":9000000\r\n");
        let used = VM.with_borrow(|vm| vm.as_ref().map(|vm| vm.lua.used_memory()));
        assert!(
            used.is_some_and(|bytes| bytes <= MAX_IDLE_BYTES),
            "{used:?}"
        );
    }
}
