//! One call, as its operation sees it.
//!
//! Invariant: an operation reads all its arguments before it returns its future, and only that future has effects. So
//! a call with a wrong argument does nothing.

use std::{
    any::Any,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use lockstep_client::Client;

use crate::{
    Error, Value,
    arguments::Arguments,
    table::{Object, Table},
};

/// What an operation returns.
pub(crate) type Started = Result<BoxFuture<'static, Result<Reply, Error>>, Error>;

/// The result of a call, and the object that it has made.
pub(crate) struct Reply {
    pub(crate) value: Value,
    pub(crate) object: Option<Object>,
}

impl Reply {
    pub(crate) fn object(object: impl Any + Send + Sync, value: impl Into<Value>) -> Self {
        Self {
            value: value.into(),
            object: Some(Object::new(object, None)),
        }
    }
}

impl<T: Into<Value>> From<T> for Reply {
    fn from(value: T) -> Self {
        Self {
            value: value.into(),
            object: None,
        }
    }
}

/// The future of an operation.
pub(crate) fn run<R: Into<Reply>>(
    work: impl Future<Output = Result<R, Error>> + Send + 'static,
) -> Started {
    Ok(work.map(|result| result.map(Into::into)).boxed())
}

/// An object that calls can name.
pub(crate) trait Named: Any + Send + Sync {
    /// What errors call it.
    const NAME: &'static str;
}

impl Named for Client {
    const NAME: &'static str = "client";
}

pub(crate) struct Call {
    /// The handle of the object that the operation belongs to.
    pub(crate) target: u64,
    pub(crate) arguments: Arguments,
    pub(crate) table: Arc<Table>,
}

impl Call {
    /// The object that the operation belongs to.
    pub(crate) fn this<T: Named>(&self) -> Result<Object<T>, Error> {
        let object = self.table.get(self.target);
        object.ok_or_else(|| Error::closed(T::NAME))
    }

    /// Closes the object when it is called, which ends all waits on it.
    pub(crate) fn closer(&self) -> impl FnOnce() + Send + use<> {
        let (table, target) = (Arc::clone(&self.table), self.target);
        move || table.free(target)
    }
}

impl<T: Named> Object<T> {
    /// Runs a wait that may never end by itself, and fails if the object is closed first.
    pub(crate) async fn wait<R, E: Into<Error>>(
        &self,
        wait: impl Future<Output = Result<R, E>>,
    ) -> Result<R, Error> {
        match self.while_open(wait).await {
            Some(result) => result.map_err(Into::into),
            None => Err(Error::closed(T::NAME)),
        }
    }
}

impl Deref for Call {
    type Target = Arguments;

    fn deref(&self) -> &Arguments {
        &self.arguments
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut Arguments {
        &mut self.arguments
    }
}
