//! Runs scripts in Luau, a dialect of Lua 5.1 that is made for untrusted code. Each thread has one VM.
//!
//! Invariants: a script reaches nothing but its [`Store`] and what `prelude.lua` allows. It gets at most [`MAX_TIME`] of
//! CPU and [`MAX_MEMORY_BYTES`]. Only bytecode that this process compiled is loaded.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mlua::{
    Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState,
    chunk::{ChunkMode, Compiler},
};
use rustix::time::{ClockId, clock_gettime};

use super::{Script, convert, json, sha1};
use crate::frontend::redis::{
    commands::{self, Action},
    reply::{Error, Outcome, Protocol, Reply, quote},
    store::Store,
};

/// Writes to a script's database wait while it runs. CPU time, so that a starved node stops no harmless script.
const MAX_TIME: Duration = Duration::from_millis(50);
/// The heap of a VM.
const MAX_MEMORY_BYTES: usize = 16 << 20;
/// With more garbage than this, the VM collects it before the next script.
const MAX_GARBAGE_BYTES: usize = 1 << 20;
/// Luau's error when an allocation is refused.
const OUT_OF_MEMORY: &str = "not enough memory";

/// A script passed a bound. Its writes must be undone.
#[derive(Clone, Debug)]
pub(in crate::frontend::redis) struct Stopped(pub(in crate::frontend::redis) Error);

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

/// What this thread has used.
pub(in crate::frontend::redis) fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The time of the running script.
#[derive(Clone, Copy)]
struct Deadline {
    cpu: Duration,
    /// Reading the CPU clock is a system call, so it waits until the wall clock says that the time may be up.
    not_before: Instant,
}

impl Deadline {
    fn from_now() -> Self {
        Self {
            cpu: cpu_time() + MAX_TIME,
            not_before: Instant::now() + MAX_TIME,
        }
    }

    fn has_passed(shared: &Cell<Self>) -> bool {
        let (deadline, now) = (shared.get(), Instant::now());
        if now < deadline.not_before {
            return false;
        }
        let left = deadline.cpu.saturating_sub(cpu_time());
        shared.set(Self {
            not_before: now + left,
            ..deadline
        });
        left.is_zero()
    }
}

struct Vm {
    /// What the prelude returned.
    runner: Function,
    deadline: Rc<Cell<Deadline>>,
    lua: Lua,
}

thread_local! {
    static VM: RefCell<Option<Vm>> = const { RefCell::new(None) };
}

pub(super) fn compile(body: &[u8]) -> Result<Vec<u8>, Error> {
    // On the first line, so that errors keep their line numbers.
    let source = [b"local KEYS, ARGV = ...; ", body].concat();
    Compiler::new().compile(source).map_err(|error| {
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
    let vm = VM
        .take()
        .map_or_else(Vm::new, Ok)
        .map_err(Stopped::because)?;
    vm.deadline.set(Deadline::from_now());
    let reply = vm.run(script, store, keys, values, may_write);
    // A VM that stopped a script is dropped, and its memory with it.
    if Deadline::has_passed(&vm.deadline) {
        let limit = MAX_TIME.as_millis();
        return Err(Stopped::because(format_args!(
            "a script may use {limit} ms of CPU time"
        )));
    }
    let reply = reply.map_err(|error| match error.to_string() {
        text if text.contains(OUT_OF_MEMORY) => Stopped::out_of_memory(),
        text => Stopped::because(text.lines().next().unwrap_or_default()),
    })?;
    if vm.lua.used_memory() <= MAX_GARBAGE_BYTES || vm.lua.gc_collect().is_ok() {
        VM.set(Some(vm));
    }
    Ok(reply)
}

impl Vm {
    fn new() -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::BIT | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let runner = prelude.call(natives(&lua)?)?;
        lua.sandbox(true)?;
        // The sandbox leaves a writable table in front of the globals.
        lua.globals().set_readonly(true);
        lua.set_memory_limit(MAX_MEMORY_BYTES)?;
        let deadline = Rc::new(Cell::new(Deadline::from_now()));
        let shared = Rc::clone(&deadline);
        // It fails at every call and loop from then on, so `pcall` cannot keep the script alive.
        lua.set_interrupt(move |_| {
            if Deadline::has_passed(&shared) {
                return Err(mlua::Error::runtime("out of time"));
            }
            Ok(VmState::Continue)
        });
        Ok(Self {
            runner,
            deadline,
            lua,
        })
    }

    fn run(
        &self,
        script: &Script,
        store: &mut Store<'_>,
        keys: &[Bytes],
        values: &[Bytes],
        may_write: bool,
    ) -> mlua::Result<Reply> {
        let lua = &self.lua;
        let chunk = lua.load(&script.bytecode[..]).set_name("@user_script");
        let function = chunk.set_mode(ChunkMode::Binary).into_function()?;
        let strings = |all: &[Bytes]| lua.create_sequence_from(all.iter().map(LuaString::wrap));
        let (keys, values) = (strings(keys)?, strings(values)?);
        let (ok, result, line, version): (bool, Value, i64, u8) = lua.scope(|scope| {
            let invoke =
                scope.create_function_mut(|lua, (version, args): (u8, Variadic<Value>)| {
                    let outcome = call(store, &args, may_write);
                    let failed = outcome.is_err();
                    Ok((
                        convert::to_lua(lua, outcome.into(), protocol(version))?,
                        failed,
                    ))
                })?;
            self.runner
                .call((function, invoke, rand::random::<i32>(), keys, values))
        })?;
        if ok {
            return convert::from_lua(&result, protocol(version));
        }
        let (text, sha) = (describe(result)?, hex::encode(script.sha));
        Ok(Reply::Error(Error(
            format!("{text} script: {sha}, on @user_script:{line}.").into(),
        )))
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
fn natives(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let sha1hex = |_: &Lua, text: LuaString| Ok(hex::encode(sha1(&text.as_bytes())));
    table.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    let log = |_: &Lua, text: LuaString| {
        tracing::debug!(text = quote(&text.as_bytes()), "a script logged");
        Ok(())
    };
    table.raw_set("log", lua.create_function(log)?)?;
    table.raw_set("encode", lua.create_function(json::encode)?)?;
    table.raw_set("decode", lua.create_function(json::decode)?)?;
    table.raw_set("null", Value::NULL)?;
    Ok(table)
}

/// `redis.call`.
fn call(store: &mut Store<'_>, values: &[Value], may_write: bool) -> Outcome {
    let request = convert::request(values)?;
    let none = Error::fixed("ERR Please specify at least one argument for this redis lib call");
    let name = request.first().ok_or(none)?;
    let command = commands::find(&request).map_err(|refusal| match commands::named(name) {
        Some(_) => Error::new("Wrong number of args calling Redis command from script"),
        None => match refusal.0.split_once("': Lockstep") {
            Some((_, advice)) => Error::new(format_args!(
                "Unknown Redis command called from script: Lockstep{advice}"
            )),
            None => Error::new("Unknown Redis command called from script"),
        },
    })?;
    let args = commands::arguments(&request);
    command.check_keys(args)?;
    match command.action {
        Action::Write(_) if !may_write => Err(Error::new(
            "Write commands are not allowed from read-only scripts.",
        )),
        Action::Pure(function) | Action::Read(function) | Action::Write(function) => {
            function(store, args)
        }
        Action::Eval { .. } | Action::EvalSha { .. } | Action::Script | Action::Session(_) => {
            Err(Error::new("This Redis command is not allowed from script"))
        }
    }
}
