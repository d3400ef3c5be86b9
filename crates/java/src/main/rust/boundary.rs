//! Passes arguments from Java, and errors and panics to it.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use connection::foreign::error_name;
use connection::{ConnectionError, FeedError};
use jni::errors::ThrowRuntimeExAndDefault;
use jni::objects::JByteArray;
use jni::strings::JNIString;
use jni::{Env, EnvUnowned};

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

pub(crate) enum Failure {
    Connection(ConnectionError),
    Java(jni::errors::Error),
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Self {
        Self::Connection(error)
    }
}

impl From<FeedError> for Failure {
    fn from(error: FeedError) -> Self {
        Self::Connection(error.into())
    }
}

impl From<jni::errors::Error> for Failure {
    fn from(error: jni::errors::Error) -> Self {
        Self::Java(error)
    }
}

/// Exports functions as the static methods of `coracle.client.Native`.
macro_rules! natives {
    ($(
        fn $name:ident($env:ident $(, $argument:ident: $type:ty)*) -> $result:ty $body:block
    )*) => {$(
        // The linker needs the name that JNI prescribes.
        #[allow(unsafe_code, non_snake_case)]
        #[unsafe(export_name = concat!("Java_coracle_client_Native_", stringify!($name)))]
        extern "system" fn $name<'a>(
            env: jni::EnvUnowned<'a>,
            _: jni::objects::JClass<'a>,
            $($argument: $type),*
        ) -> $result {
            $crate::boundary::run(env, |$env| $body)
        }
    )*};
}
pub(crate) use natives;

/// Turns an error or a panic of `body` into an exception.
pub(crate) fn run<'a, T: Default + 'a>(
    mut env: EnvUnowned<'a>,
    body: impl FnOnce(&mut Env<'a>) -> Result<T>,
) -> T {
    let outcome = env.with_env(|env| {
        let error = match catch_unwind(AssertUnwindSafe(|| body(env))) {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(Failure::Java(error))) => return Err(error),
            Ok(Err(Failure::Connection(error))) => error,
            Err(_) => ConnectionError::Failed("the library panicked: see standard error".into()),
        };
        let class = error_name(&error).unwrap_or("Failed");
        let class = JNIString::from(format!("coracle/client/CoracleException${class}"));
        env.throw_new(class, JNIString::from(error.to_string())).map(|()| T::default())
    });
    outcome.resolve::<ThrowRuntimeExAndDefault>()
}

/// `None` for null.
pub(crate) fn bytes(env: &Env<'_>, array: &JByteArray<'_>) -> Result<Option<Vec<u8>>> {
    Ok((!array.is_null()).then(|| env.convert_byte_array(array)).transpose()?)
}

pub(crate) fn text(env: &Env<'_>, array: &JByteArray<'_>) -> Result<String> {
    Ok(String::from_utf8_lossy(&env.convert_byte_array(array)?).into_owned())
}

/// Reads texts of which each ends with a zero byte.
pub(crate) fn texts(env: &Env<'_>, array: &JByteArray<'_>) -> Result<Vec<String>> {
    Ok(text(env, array)?.split_terminator('\0').map(String::from).collect())
}

/// Lends the first `length` bytes of an array, without an allocation.
pub(crate) fn region<T>(
    env: &Env<'_>,
    array: &JByteArray<'_>,
    length: i32,
    read: impl FnOnce(&[u8]) -> Result<T>,
) -> Result<T> {
    let mut scratch = SCRATCH.take();
    scratch.resize(length.try_into().unwrap_or(0), 0);
    array.get_region(env, 0, bytemuck::cast_slice_mut(&mut scratch))?;
    let result = read(&scratch);
    SCRATCH.set(scratch);
    result
}

/// For the tests, because no known input makes the library panic.
#[cfg(debug_assertions)]
#[allow(unsafe_code)] // The linker needs the name that JNI prescribes.
#[unsafe(export_name = "Java_coracle_client_Agent_panic")]
extern "system" fn panic_on_request<'a>(env: EnvUnowned<'a>, _: jni::objects::JClass<'a>) {
    run::<()>(env, |_| panic!("a test has asked for this"));
}
