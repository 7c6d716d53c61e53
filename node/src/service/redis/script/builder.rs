//! Creates Lua's strings and tables from Rust.
//!
//! While a VM has a memory limit, mlua wraps each allocation in a protected call, which costs more than the allocation. So a
//! [`Builder`] lifts the limit for as long as the heap is too small to reach it in one step.
//!
//! Invariant: no Lua code runs while a builder exists, so the heap stays within [`MAX_MEMORY_BYTES`].

use std::cell::Cell;

use bytes::Bytes;
use mlua::{Lua, LuaString, Result, Table, Value};

/// The heap of a VM: the largest value, a changed copy of it, and garbage.
pub(super) const MAX_MEMORY_BYTES: usize = 64 << 20;
/// The limit is in force for a larger heap. The other half leaves room for a table that doubles.
const MAX_UNLIMITED_BYTES: usize = MAX_MEMORY_BYTES / 2;
/// More than a string in an array takes beside its text.
const ITEM_BYTES: usize = 128;

/// See the module. Dropping it restores the limit.
pub(super) struct Builder<'a> {
    lua: &'a Lua,
    is_unlimited: Cell<bool>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(lua: &'a Lua) -> Self {
        // To mlua, zero is no limit.
        let is_unlimited =
            lua.used_memory() <= MAX_UNLIMITED_BYTES && lua.set_memory_limit(0).is_ok();
        Self {
            lua,
            is_unlimited: Cell::new(is_unlimited),
        }
    }

    pub(super) fn string(&self, bytes: &[u8]) -> Result<Value> {
        self.prepare(bytes.len())?;
        self.lua.create_string(bytes).map(Value::String)
    }

    /// An array of strings.
    pub(super) fn strings(&self, all: &[Bytes]) -> Result<Table> {
        self.prepare(all.iter().map(|it| it.len() + ITEM_BYTES).sum())?;
        self.lua
            .create_sequence_from(all.iter().map(LuaString::wrap))
    }

    pub(super) fn table(&self) -> Result<Table> {
        self.prepare(0)?;
        self.lua.create_table()
    }

    /// An array of two values.
    pub(super) fn pair(&self, first: Value, second: Value) -> Result<Value> {
        self.prepare(0)?;
        let table = self.lua.create_sequence_from([first, second]);
        table.map(Value::Table)
    }

    /// A table with one field.
    pub(super) fn tagged(&self, tag: &str, value: Value) -> Result<Value> {
        self.prepare(tag.len())?;
        self.lua.create_table_from([(tag, value)]).map(Value::Table)
    }

    pub(super) fn set(&self, table: &Table, key: Value, value: Value) -> Result<()> {
        self.prepare(0)?;
        table.raw_set(key, value)
    }

    pub(super) fn set_item(&self, table: &Table, index: usize, value: Value) -> Result<()> {
        self.prepare(0)?;
        table.raw_seti(index, value)
    }

    /// Precedes each allocation, with the bytes of its text.
    fn prepare(&self, bytes: usize) -> Result<()> {
        if self.is_unlimited.get() && self.lua.used_memory() + bytes > MAX_UNLIMITED_BYTES {
            return self.restore_limit();
        }
        Ok(())
    }

    fn restore_limit(&self) -> Result<()> {
        if self.is_unlimited.take() {
            self.lua.set_memory_limit(MAX_MEMORY_BYTES)?;
        }
        Ok(())
    }
}

impl Drop for Builder<'_> {
    fn drop(&mut self) {
        // A VM whose limit could be lifted also lets it be set.
        let _ = self.restore_limit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited() -> Lua {
        let lua = Lua::new();
        lua.set_memory_limit(MAX_MEMORY_BYTES).unwrap();
        lua
    }

    #[test]
    fn the_limit_is_back_after_a_builder() {
        let lua = limited();
        Builder::new(&lua).string(b"short").unwrap();
        assert_eq!(lua.set_memory_limit(0).unwrap(), MAX_MEMORY_BYTES);
    }

    #[test]
    fn no_string_passes_the_limit() {
        let (lua, text) = (limited(), Bytes::from(vec![0_u8; MAX_MEMORY_BYTES]));
        assert!(Builder::new(&lua).string(&text).is_err());
        assert!(Builder::new(&lua).strings(&[text]).is_err());
    }

    #[test]
    fn no_table_grows_past_the_limit() {
        let lua = limited();
        let builder = Builder::new(&lua);
        let array = builder.table().unwrap();
        let filled = (1..MAX_MEMORY_BYTES / 32).try_for_each(|index| {
            let item = Value::Table(builder.table()?);
            builder.set_item(&array, index, item)
        });
        assert!(filled.is_err());
        // mlua allocates a little beyond the limit to make its protected calls.
        assert!(lua.used_memory() <= MAX_MEMORY_BYTES + (1 << 20));
    }
}
