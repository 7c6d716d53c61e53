//! The native methods of `dev.lockstep.NativeLibrary`. They pass byte arrays in the format of [`wire`].
//!
//! Invariants: Java knows a bridge by a number, never by an address, so a call that races with closing is refused and
//! touches no freed memory. Only Java's own threads enter the JVM. A panic becomes a Java exception.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
        mpsc::{Receiver, sync_channel},
    },
    time::Duration,
};

use jni::{
    Env, EnvUnowned,
    errors::{Error as JniError, ThrowRuntimeExAndDefault},
    jni_mangle,
    objects::{JByteArray, JClass},
};
use lockstep_bridge::{Bridge, Error, ErrorKind, Value, wire};
use mimalloc::MiMalloc;
use parking_lot::{Mutex, RwLock};

/// Most of a call's allocations are freed by another thread, which the system's allocator does slowly.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

struct Client {
    bridge: Bridge,
    has_events: Mutex<Receiver<()>>,
}

static CLIENTS: RwLock<BTreeMap<i64, Arc<Client>>> = RwLock::new(BTreeMap::new());
static NEXT_CLIENT: AtomicI64 = AtomicI64::new(1);

fn find(client: i64) -> Option<Arc<Client>> {
    CLIENTS.read().get(&client).cloned()
}

fn error(kind: ErrorKind, message: &str) -> Error {
    Error {
        kind,
        reason: String::new(),
        message: message.to_owned(),
    }
}

/// Runs the body of a native method, and throws if it fails or panics.
fn guarded<'local, T: Default>(
    mut env: EnvUnowned<'local>,
    body: impl FnOnce(&mut Env<'local>) -> Result<T, JniError>,
) -> T {
    env.with_env(body).resolve::<ThrowRuntimeExAndDefault>()
}

/// Starts a bridge. Its result is the client's number.
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn open<'local>(env: EnvUnowned<'local>, _: JClass<'local>) -> JByteArray<'local> {
    guarded(env, |env| {
        let (notify, has_events) = sync_channel(1);
        let bridge = Bridge::new(move || {
            let _is_notified_already = notify.try_send(());
        });
        let number = bridge.map(|bridge| {
            let number = NEXT_CLIENT.fetch_add(1, Ordering::Relaxed);
            let has_events = Mutex::new(has_events);
            let client = Arc::new(Client { bridge, has_events });
            CLIENTS.write().insert(number, client);
            Value::Long(number)
        });
        env.byte_array_from_slice(&wire::encode_result(&number))
    })
}

/// [`Bridge::call`]. Null if the result will come as an event.
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn call<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    client: i64,
    id: i64,
    target: i64,
    request: JByteArray<'local>,
    patience_millis: i32,
) -> JByteArray<'local> {
    guarded(env, |env| {
        let request = wire::decode_request(env.convert_byte_array(&request)?);
        let patience = Duration::from_millis(patience_millis.try_into().unwrap_or(0));
        let (id, target) = (id.cast_unsigned(), target.cast_unsigned());
        let result = match (find(client), request) {
            (Some(it), Some((name, fields))) => it.bridge.call(id, target, &name, fields, patience),
            (None, _) => Some(Err(error(ErrorKind::Closed, "this client is closed"))),
            (_, None) => Some(Err(error(ErrorKind::Internal, "a request is malformed"))),
        };
        match result {
            Some(result) => env.byte_array_from_slice(&wire::encode_result(&result)),
            None => Ok(JByteArray::default()),
        }
    })
}

/// Blocks until there may be events, and takes them.
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn await_events<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    client: i64,
) -> JByteArray<'local> {
    guarded(env, |env| {
        let events = find(client).map(|it| {
            let _bridge_keeps_the_sender = it.has_events.lock().recv();
            it.bridge.events()
        });
        env.byte_array_from_slice(&wire::encode_events(&events.unwrap_or_default()))
    })
}

/// [`Bridge::free`].
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn free<'local>(env: EnvUnowned<'local>, _: JClass<'local>, client: i64, id: i64) {
    guarded(env, |_| {
        find(client).inspect(|it| it.bridge.free(id.cast_unsigned()));
        Ok(())
    });
}

/// [`Bridge::close`].
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn close<'local>(env: EnvUnowned<'local>, _: JClass<'local>, client: i64, id: i64) {
    guarded(env, |_| {
        let _was_open = find(client).is_some_and(|it| it.bridge.close(id.cast_unsigned()));
        Ok(())
    });
}

/// Forgets a client, after its last event.
#[jni_mangle("dev.lockstep.NativeLibrary")]
pub fn destroy<'local>(env: EnvUnowned<'local>, _: JClass<'local>, client: i64) {
    guarded(env, |_| {
        let removed = CLIENTS.write().remove(&client);
        drop(removed);
        Ok(())
    });
}
