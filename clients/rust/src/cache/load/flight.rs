//! Lets the callers of one process share a key's load.
//!
//! Invariant: a caller gets a value only from a load that began after it came. An earlier one may have read what the
//! caller has since changed.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use super::LoadError;

/// By lock name. Bounded by the calls in progress.
#[derive(Debug, Default)]
pub(super) struct Flights(Mutex<HashMap<String, Arc<Flight>>>);

#[derive(Debug, Default)]
struct Flight {
    /// Numbers the callers from 0.
    arrivals: AtomicU64,
    /// Locked by the caller that loads.
    last: AsyncMutex<Outcome>,
}

#[derive(Debug, Default)]
struct Outcome {
    /// Callers with a lower number share it.
    arrivals: u64,
    has_failed: bool,
    value: Option<Bytes>,
}

impl Flights {
    /// Runs `load`, unless another caller's outcome serves.
    pub(super) async fn share<E>(
        &self,
        name: &str,
        load: impl Future<Output = Result<Option<Bytes>, LoadError<E>>>,
    ) -> Result<Option<Bytes>, LoadError<E>> {
        let member = Member::new(self, name);
        let Flight { arrivals, last } = &*member.flight;
        let number = arrivals.fetch_add(1, Ordering::SeqCst);
        let mut last = last.lock().await;
        if number < last.arrivals {
            return match last.has_failed {
                true => Err(LoadError::OtherLoader),
                false => Ok(last.value.clone()),
            };
        }
        let before = arrivals.load(Ordering::SeqCst);
        let loaded = load.await;
        *last = match &loaded {
            Ok(value) => Outcome {
                arrivals: before,
                has_failed: false,
                value: value.clone(),
            },
            Err(LoadError::Loader(_)) => Outcome {
                arrivals: arrivals.load(Ordering::SeqCst),
                has_failed: true,
                value: None,
            },
            Err(_) => Outcome::default(),
        };
        loaded
    }
}

/// A reference to a key's flight. The last one removes it from the map.
struct Member<'a> {
    flights: &'a Flights,
    name: &'a str,
    flight: Arc<Flight>,
}

impl<'a> Member<'a> {
    fn new(flights: &'a Flights, name: &'a str) -> Self {
        let flight = Arc::clone(flights.0.lock().entry(name.to_owned()).or_default());
        Self {
            flights,
            name,
            flight,
        }
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        let mut flights = self.flights.0.lock();
        // Dropped under the map's lock, so that of two last references one sees that it is alone.
        drop(std::mem::take(&mut self.flight));
        if flights
            .get(self.name)
            .is_some_and(|it| Arc::strong_count(it) == 1)
        {
            flights.remove(self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn waiters_share_a_failure() {
        let flights = Flights::default();
        let fail = || async {
            yield_now().await;
            Err(LoadError::Loader("down"))
        };
        let results = join_all((0..3).map(|_| flights.share("a", fail()))).await;
        assert_eq!(
            format!("{results:?}"),
            r#"[Err(Loader("down")), Err(OtherLoader), Err(OtherLoader)]"#
        );
        assert!(flights.0.lock().is_empty());
    }

    #[tokio::test]
    async fn waiters_share_only_a_value_that_was_read_after_they_came() {
        let flights = Flights::default();
        let load = |value: &'static str| async move {
            yield_now().await;
            Ok::<_, LoadError<()>>(Some(Bytes::from(value)))
        };
        let results = join_all(["1", "2", "3"].map(|it| flights.share("a", load(it)))).await;
        let values: Vec<_> = results.into_iter().flatten().flatten().collect();
        assert_eq!(values, ["1", "2", "2"]);
    }
}
