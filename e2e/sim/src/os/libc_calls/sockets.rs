//! Sockets, epoll and eventfd.
//!
//! Invariant: a simulated thread cannot open a real network socket.

use std::{
    ffi::{c_int, c_uint, c_void},
    iter,
    net::SocketAddrV4,
    slice,
    time::Duration,
};

use libc::{epoll_event, iovec, sockaddr_in, socklen_t};

use super::fail;
use crate::os::{
    kernel::Kernel,
    link::Packet,
    network::{FIRST_DESCRIPTOR, Phase, SysResult},
    scheduler::State,
    switch::{enter, wait},
};

/// None for a real descriptor.
fn call<T: From<i8>>(
    descriptor: c_int,
    work: impl FnOnce(&mut Kernel) -> SysResult<T>,
) -> Option<T> {
    if descriptor < FIRST_DESCRIPTOR {
        return None;
    }
    Some(enter(work)?.unwrap_or_else(fail))
}

/// The same for a call that cannot fail.
fn apply(descriptor: c_int, work: impl FnOnce(&mut Kernel)) -> Option<c_int> {
    call(descriptor, |kernel| {
        work(kernel);
        Ok(0)
    })
}

fn new_descriptor() -> Option<c_int> {
    enter(|kernel| {
        let process = kernel.thread().process;
        kernel.open_socket(process)
    })
}

fn decode(address: &sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(
        u32::from_be(address.sin_addr.s_addr).into(),
        u16::from_be(address.sin_port),
    )
}

fn encode(address: SocketAddrV4) -> (sockaddr_in, socklen_t) {
    let encoded = sockaddr_in {
        sin_family: libc::AF_INET as _,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr {
            s_addr: address.ip().to_bits().to_be(),
        },
        sin_zero: [0; 8],
    };
    (encoded, size_of_val(&encoded) as socklen_t)
}

replace! {
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        if domain == libc::AF_INET { new_descriptor() } else { Some(fail(libc::EAFNOSUPPORT)) }
    }

    fn bind(socket: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int {
        apply(socket, |kernel| kernel.socket(socket).local = decode(&*address))
    }

    fn listen(socket: c_int, backlog: c_int) -> c_int {
        apply(socket, |kernel| {
            let address = kernel.socket(socket).local;
            kernel.listeners.insert(address, socket);
        })
    }

    fn accept4(listener: c_int, address: *mut sockaddr_in, length: *mut socklen_t, flags: c_int) -> c_int {
        call(listener, |kernel| {
            let socket = kernel.socket(listener).backlog.pop_front().ok_or(libc::EAGAIN)?;
            (*address, *length) = encode(kernel.socket(socket).remote);
            Ok(socket)
        })
    }

    fn connect(socket: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int {
        apply(socket, |kernel| kernel.connect(socket, decode(&*address))).map(|_| fail(libc::EINPROGRESS))
    }

    fn getsockname(socket: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        apply(socket, |kernel| (*address, *length) = encode(kernel.socket(socket).local))
    }

    fn getpeername(socket: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        apply(socket, |kernel| (*address, *length) = encode(kernel.socket(socket).remote))
    }

    fn getsockopt(socket: c_int, level: c_int, name: c_int, value: *mut c_int, length: *mut socklen_t) -> c_int {
        apply(socket, |kernel| {
            *value = match (level, name, kernel.socket(socket).phase) {
                (libc::SOL_SOCKET, libc::SO_ERROR, Phase::Failed(errno)) => errno,
                _ => 0,
            };
        })
    }

    fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const c_void, length: socklen_t) -> c_int {
        apply(socket, |_| ())
    }

    /// tokio duplicates only epoll's descriptor, and all of these stand for the process's one instance.
    fn fcntl(descriptor: c_int, command: c_int, argument: usize) -> c_int {
        call(descriptor, |_| match command {
            libc::F_DUPFD_CLOEXEC => Ok(descriptor),
            libc::F_GETFL => Ok(libc::O_NONBLOCK),
            _ => Ok(0),
        })
    }

    fn shutdown(socket: c_int, how: c_int) -> c_int {
        apply(socket, |kernel| kernel.transmit(socket, Packet::Fin))
    }

    fn recv(socket: c_int, buffer: *mut u8, length: usize, flags: c_int) -> isize {
        call(socket, |kernel| {
            let length = length.min(kernel.socket(socket).received.len());
            buffer.write_bytes(0, length);
            let buffer = slice::from_raw_parts_mut(buffer, length);
            kernel.receive(socket, buffer, flags & libc::MSG_PEEK != 0).map(usize::cast_signed)
        })
    }

    fn send(socket: c_int, buffer: *const u8, length: usize, flags: c_int) -> isize {
        call(socket, |kernel| kernel.send(socket, [slice::from_raw_parts(buffer, length)]).map(usize::cast_signed))
    }

    fn writev(socket: c_int, parts: *const iovec, count: c_int) -> isize {
        call(socket, |kernel| {
            let parts = slice::from_raw_parts(parts, count as usize).iter();
            let parts = parts.map(|part| slice::from_raw_parts(part.iov_base.cast::<u8>(), part.iov_len));
            kernel.send(socket, parts).map(usize::cast_signed)
        })
    }

    fn sendmsg(socket: c_int, message: *const libc::msghdr, flags: c_int) -> isize {
        (socket >= FIRST_DESCRIPTOR).then(|| writev(socket, (*message).msg_iov, (*message).msg_iovlen as c_int))
    }

    fn eventfd(count: c_uint, flags: c_int) -> c_int {
        new_descriptor()
    }

    /// Of the simulated descriptors, only an eventfd is written in this way.
    fn write(descriptor: c_int, buffer: *const c_void, length: usize) -> isize {
        apply(descriptor, |kernel| kernel.post(descriptor, libc::EPOLLIN)).map(|_| length.cast_signed())
    }

    fn epoll_create1(flags: c_int) -> c_int {
        new_descriptor()
    }

    /// A real descriptor, which is tokio's pipe for signals, is never ready.
    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int {
        apply(descriptor, |kernel| {
            kernel.socket(descriptor).token = (operation != libc::EPOLL_CTL_DEL).then(|| (*event).u64);
            kernel.notify(descriptor);
        });
        Some(0)
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, most: c_int, timeout_ms: c_int) -> c_int {
        if timeout_ms != 0 && enter(|kernel| kernel.process().events.is_empty())? {
            wait(State::Polling, u64::try_from(timeout_ms).ok().map(Duration::from_millis));
        }
        enter(|kernel| {
            let mut count = 0;
            for event in iter::from_fn(|| kernel.take_event()).take(most as usize) {
                events.add(count).write(event);
                count += 1;
            }
            count as c_int
        })
    }
}
