//! The libc functions that this program replaces. The linker prefers a program's own symbols to a library's.
//!
//! Variadic functions are declared with the most arguments that they take. On x86-64 and AArch64 Linux, both kinds of call
//! pass integers alike.
//!
//! Invariant: a thread that is not simulated gets the real function.

/// Calls libc's own function of this name.
macro_rules! real {
    ($name:ident($($argument:expr => $type:ty),*) -> $result:ty) => {{
        use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};
        static ADDRESS: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());
        if ADDRESS.load(Relaxed).is_null() {
            let name = concat!(stringify!($name), "\0");
            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Relaxed);
        }
        let address = ADDRESS.load(Relaxed);
        std::mem::transmute::<*mut libc::c_void, unsafe extern "C" fn($($type),*) -> $result>(address)($($argument),*)
    }};
}

/// Defines libc functions. A body gives the result, or `None` to have the real function called.
macro_rules! replace {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)+) => {$(
        $(#[$doc])*
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            // SAFETY: callers keep the contract of the libc function, and a body uses pointers only as that allows.
            unsafe {
                let simulated = crate::os::switch::enter(|_| ()).and_then(|()| -> Option<$result> { $body });
                simulated.unwrap_or_else(|| real!($name($($argument => $type),*) -> $result))
            }
        }
    )+};
}

mod files;
mod sockets;
mod threads;

/// Sets `errno`, and gives the -1 that goes with it.
fn fail<T: From<i8>>(errno: libc::c_int) -> T {
    // SAFETY: every thread has an `errno`.
    unsafe { *libc::__errno_location() = errno };
    T::from(-1)
}
