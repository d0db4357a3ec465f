//! Native functions that work on Lua's stack. mlua's safe interface makes a protected call for each string and table
//! entry, which costs more than most commands.
//!
//! **Architecture Invariant:** Lua raises an error with `longjmp`, also at the memory limit. A native function therefore
//! holds no value with a destructor while it calls a method that *can raise*.
#![expect(unsafe_code, reason = "the safe interface makes a protected call for each value")]

use std::borrow::Cow;
use std::ffi::{CStr, c_int, c_void};
use std::fmt::Display;
use std::io::Write;
use std::marker::PhantomData;

use mlua::{Error, Function, Lua, Result, ffi};

/// More than any number or error message of a native function needs.
const TEXT_BYTES_MAX: usize = 512;
/// The first capacity of a [`Buffer`].
const BUFFER_BYTES_MIN: usize = 128;

/// The stack of a running native function. Its arguments have the positions from 1.
#[derive(Clone, Copy)]
pub(crate) struct Stack<'a> {
    state: *mut ffi::lua_State,
    call: PhantomData<&'a ()>,
}

/// An argument, without any conversion.
pub(crate) enum Argument<'a> {
    Number(f64),
    String(&'a [u8]),
    /// It is `nil`, or was not given.
    Absent,
    Other,
}

/// A native function. It returns the number of its results, which are on top of the stack.
pub(crate) type Native<T> = fn(Stack<'_>, &T) -> Result<c_int>;

/// Creates a Lua function that calls `native` with `target`.
///
/// # Safety
/// `target` must outlive all calls. `native` must follow the invariant of this module, use the bytes of an argument only
/// while that is on the stack, [reserve](Stack::reserve) room for more than 20 values, and set entries only in tables.
pub(crate) unsafe fn function<T>(lua: &Lua, target: &T, native: Native<T>) -> Result<Function> {
    // SAFETY: the stack of `exec_raw` has room for the two upvalues, and the closure owns nothing.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_pushlightuserdata(state, std::ptr::from_ref(target).cast_mut().cast());
            ffi::lua_pushlightuserdata(state, native as *mut c_void);
            ffi::lua_pushcclosure(state, call::<T>, 2);
        })
    }
}

unsafe extern "C-unwind" fn call<T>(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: `function` has set both upvalues, and no script can change them.
    let target = unsafe { &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<T>() };
    // SAFETY: as above.
    let native =
        unsafe { std::mem::transmute::<*mut c_void, Native<T>>(ffi::lua_touserdata(state, ffi::lua_upvalueindex(2))) };
    let stack = Stack { state, call: PhantomData };
    // The error is dropped at the end of this statement.
    let message = match native(stack, target) {
        Ok(results) => return results,
        Err(Error::RuntimeError(message)) => Text::of(message),
        Err(error) => Text::of(error),
    };
    stack.clear();
    stack.push_string(message.as_bytes());
    stack.raise()
}

// SAFETY of all methods: only `call` creates a `Stack`, for a function that keeps the contract of `function`.
impl<'a> Stack<'a> {
    /// The number of values.
    pub(crate) fn height(self) -> c_int {
        unsafe { ffi::lua_gettop(self.state) }
    }

    pub(crate) fn clear(self) {
        self.set_height(0);
    }

    /// Removes values from the top, or adds nils.
    pub(crate) fn set_height(self, height: c_int) {
        unsafe { ffi::lua_settop(self.state, height) };
    }

    pub(crate) fn pop(self) {
        unsafe { ffi::lua_pop(self.state, 1) };
    }

    /// One of the constants such as [`ffi::LUA_TTABLE`].
    pub(crate) fn type_of(self, position: c_int) -> c_int {
        unsafe { ffi::lua_type(self.state, position) }
    }

    pub(crate) fn type_name(self, position: c_int) -> Cow<'static, str> {
        unsafe { CStr::from_ptr(ffi::luaL_typename(self.state, position)) }.to_string_lossy()
    }

    /// Whether a value is neither `nil` nor `false`.
    pub(crate) fn is_true(self, position: c_int) -> bool {
        unsafe { ffi::lua_toboolean(self.state, position) != 0 }
    }

    /// Makes room for more values. Returns false at the limit of the stack or of the memory.
    pub(crate) fn reserve(self, values: c_int) -> bool {
        unsafe { ffi::lua_checkstack(self.state, values) != 0 }
    }

    pub(crate) fn argument(self, position: c_int) -> Argument<'a> {
        match self.type_of(position) {
            ffi::LUA_TNUMBER => Argument::Number(self.number(position)),
            ffi::LUA_TSTRING => Argument::String(self.string(position)),
            ffi::LUA_TNIL | ffi::LUA_TNONE => Argument::Absent,
            _ => Argument::Other,
        }
    }

    /// An argument as a number. Can raise, unless it is one.
    pub(crate) fn number(self, position: c_int) -> f64 {
        unsafe { ffi::luaL_checknumber(self.state, position) }
    }

    /// An argument as a string. Can raise, unless it is one.
    pub(crate) fn string(self, position: c_int) -> &'a [u8] {
        let mut len = 0;
        unsafe {
            let start = ffi::luaL_checklstring(self.state, position, &raw mut len);
            std::slice::from_raw_parts(start.cast(), len)
        }
    }

    pub(crate) fn push_copy(self, position: c_int) {
        unsafe { ffi::lua_pushvalue(self.state, position) };
    }

    pub(crate) fn push_nil(self) {
        unsafe { ffi::lua_pushnil(self.state) };
    }

    pub(crate) fn push_boolean(self, value: bool) {
        unsafe { ffi::lua_pushboolean(self.state, value.into()) };
    }

    pub(crate) fn push_number(self, number: f64) {
        unsafe { ffi::lua_pushnumber(self.state, number) };
    }

    /// Can raise.
    pub(crate) fn push_string(self, bytes: &[u8]) {
        unsafe { ffi::lua_pushlstring(self.state, bytes.as_ptr().cast(), bytes.len()) };
    }

    /// Pushes a number as a string. Can raise.
    pub(crate) fn push_formatted(self, number: impl Display + Copy) {
        self.push_string(Text::of(number).as_bytes());
    }

    /// Pushes an empty table with room for `items`. Can raise.
    pub(crate) fn push_table(self, items: usize) {
        unsafe { ffi::lua_createtable(self.state, items.try_into().unwrap_or(0), 0) };
    }

    /// Pops a value into the table below it. Can raise.
    pub(crate) fn set_item(self, index: c_int) {
        unsafe { ffi::lua_rawseti_(self.state, -2, index) };
    }

    /// Pops a key and its value into the table below them. Can raise.
    pub(crate) fn set_entry(self) {
        unsafe { ffi::lua_rawset(self.state, -3) };
    }

    /// Replaces the key on top with its value in a table. Can raise, and can run Lua code.
    pub(crate) fn look_up(self, table: c_int) {
        unsafe { ffi::lua_gettable_(self.state, table) };
    }

    /// Replaces a function and its arguments with its first result. Can raise, and runs Lua code.
    pub(crate) fn call(self, arguments: c_int) {
        unsafe { ffi::lua_call(self.state, arguments, 1) };
    }

    /// Moves the top value below the `values` that precede it.
    pub(crate) fn move_below(self, values: c_int) {
        unsafe { ffi::lua_insert(self.state, -values - 1) };
    }

    /// Raises the top value as an error.
    pub(crate) fn raise(self) -> ! {
        unsafe { ffi::lua_error(self.state) }
    }
}

/// Growing bytes in a userdata, which has no destructor and counts towards Lua's memory. The userdata must stay at its
/// position on the stack. (Rejected: `luaL_Buffer`, which takes 8 KiB of the thread's stack in each of 200 nested calls.)
pub(crate) struct Buffer<'a> {
    stack: Stack<'a>,
    position: c_int,
    start: *mut u8,
    len: usize,
    capacity: usize,
}

impl<'a> Buffer<'a> {
    /// Pushes an empty buffer. Can raise.
    pub(crate) fn push(stack: Stack<'a>) -> Self {
        // SAFETY: the native function has room for the value.
        let start = unsafe { ffi::lua_newuserdata(stack.state, BUFFER_BYTES_MIN) };
        Self { stack, position: stack.height(), start: start.cast(), len: 0, capacity: BUFFER_BYTES_MIN }
    }

    /// Needs room for one value on the stack. Can raise.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let len = self.len + bytes.len();
        if len > self.capacity {
            self.grow(len.max(2 * self.capacity));
        }
        // SAFETY: the userdata has room for `len` bytes, and `bytes` cannot borrow from it.
        unsafe { self.start.add(self.len).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.len = len;
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        // SAFETY: `extend` has written these bytes, and Lua does not move a userdata.
        unsafe { std::slice::from_raw_parts(self.start, self.len) }
    }

    fn grow(&mut self, capacity: usize) {
        // SAFETY: the old userdata stays on the stack until its bytes are copied to the larger one.
        unsafe {
            let start = ffi::lua_newuserdata(self.stack.state, capacity).cast::<u8>();
            start.copy_from_nonoverlapping(self.start, self.len);
            ffi::lua_replace(self.stack.state, self.position);
            self.start = start;
        }
        self.capacity = capacity;
    }
}

/// A short text without a destructor.
struct Text {
    bytes: [u8; TEXT_BYTES_MAX],
    len: usize,
}

impl Text {
    fn of(value: impl Display) -> Self {
        let mut bytes = [0; TEXT_BYTES_MAX];
        let mut free = &mut bytes[..];
        // A longer text is cut.
        drop(write!(free, "{value}"));
        let len = TEXT_BYTES_MAX - free.len();
        Self { bytes, len }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}
