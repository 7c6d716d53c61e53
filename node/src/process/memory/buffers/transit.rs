//! Room for the messages that streams carry through the node: publishes, deliveries and the events of watches.
//!
//! Their charges are passive, because flow control can hold them for long.
//!
//! Invariants: they leave a quarter of the pool to everything else. A node stops reading from a peer only for what it has
//! received, never for what it has yet to send, so two nodes cannot wait for each other.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

use super::{Account, BufferCharge, Buffers, BuffersFull, Holder, Priority};

/// Smaller messages are not charged and never wait, so a flood of large ones does not delay them. A stream that can have
/// many under way goes through its [`StreamAllowance`].
const FREE_BYTES: usize = 8 << 10;
/// How often a stream from a peer checks for room. It needs no turn, since it charges only what it has read.
const RECHECK: Duration = Duration::from_millis(20);

/// Room for the messages of one stream. Its permit covers the first few, so a stream that is read never waits for others.
#[derive(Debug)]
pub struct StreamAllowance {
    buffers: Buffers,
    own: Arc<Semaphore>,
}

/// A message's part of a [`StreamAllowance`], until it is dropped.
#[derive(Debug)]
pub struct MessageCharge(#[expect(dead_code, reason = "it is only dropped")] Payer);

#[derive(Debug)]
#[expect(dead_code, reason = "they are only dropped")]
enum Payer {
    Stream(OwnedSemaphorePermit),
    Pool(BufferCharge),
}

impl StreamAllowance {
    /// What the stream's permit has to cover.
    pub const OWN_BYTES: usize = 16 << 10;

    /// As [`Buffers::try_reserve`].
    ///
    /// # Errors
    /// The same.
    pub fn try_reserve(&self, bytes: usize) -> Result<MessageCharge, BuffersFull> {
        let pooled = || self.buffers.try_reserve(bytes.max(FREE_BYTES));
        let payer = self
            .own(bytes)
            .map_or_else(|| pooled().map(Payer::Pool), Ok);
        payer.map(MessageCharge)
    }

    /// As [`Buffers::reserve`].
    pub async fn reserve(&self, bytes: usize) -> MessageCharge {
        let pooled = async { Payer::Pool(self.buffers.reserve(bytes.max(FREE_BYTES)).await) };
        self.own_or(bytes, pooled).await
    }

    /// Charges a message that is in memory already, whether or not there is room.
    #[must_use]
    pub fn in_transit(&self, bytes: usize) -> MessageCharge {
        let pooled = || Payer::Pool(self.buffers.forced_charge(Account::Buffers, bytes));
        MessageCharge(self.own(bytes).unwrap_or_else(pooled))
    }

    /// Charges a message that has come from a peer. A small one waits as [`Buffers::room_to_receive`] has large ones wait.
    pub async fn received(&self, bytes: usize) -> MessageCharge {
        let pooled = async {
            if bytes < Self::OWN_BYTES {
                self.buffers.room_to_receive(FREE_BYTES).await;
            }
            Payer::Pool(self.buffers.forced_charge(Account::Received, bytes))
        };
        self.own_or(bytes, pooled).await
    }

    fn own(&self, bytes: usize) -> Option<Payer> {
        let own = Arc::clone(&self.own).try_acquire_many_owned(bytes.try_into().ok()?);
        own.ok().map(Payer::Stream)
    }

    async fn own_or(&self, bytes: usize, pooled: impl Future<Output = Payer>) -> MessageCharge {
        let own = Arc::clone(&self.own).acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX));
        MessageCharge(tokio::select! {
            biased;
            Ok(own) = own, if bytes <= Self::OWN_BYTES => Payer::Stream(own),
            payer = pooled => payer,
        })
    }
}

impl Buffers {
    /// For a new stream.
    #[must_use]
    pub fn stream_allowance(&self) -> StreamAllowance {
        StreamAllowance {
            buffers: self.clone(),
            own: Arc::new(Semaphore::new(StreamAllowance::OWN_BYTES)),
        }
    }

    /// Room for messages, if that needs no wait and overtakes nobody.
    ///
    /// # Errors
    /// Otherwise.
    pub fn try_reserve(&self, bytes: usize) -> Result<BufferCharge, BuffersFull> {
        let mut charge = self.passive_charge();
        if bytes >= FREE_BYTES {
            if !self.ledger().transit_line.is_empty() {
                return Err(BuffersFull);
            }
            charge.grow(Priority::Transit, bytes)?;
        }
        Ok(charge)
    }

    /// Waits its turn for room for messages that are yet to be read from the disk. Cancel safe.
    pub async fn reserve(&self, bytes: usize) -> BufferCharge {
        if let Ok(charge) = self.try_reserve(bytes) {
            return charge;
        }
        let mut charge = self.passive_charge();
        Box::pin(charge.queue(Priority::Transit, 0, bytes)).await;
        charge
    }

    /// Charges an answer whose size is known only once it has come. If that exceeds the `estimate` and finds no room, it is
    /// dropped, and fetched again in its turn: holders that waited for more could fill the pool, and wait for each other.
    ///
    /// # Errors
    /// Those of `fetch`.
    pub async fn fetch<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        estimate: usize,
        fetch: impl Fn() -> F,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Result<(T, BufferCharge), E> {
        let mut charge = self.reserve(estimate).await;
        let mut fetched = fetch().await?;
        let bytes = bytes_of(&fetched);
        if bytes >= FREE_BYTES && charge.grow(Priority::Transit, bytes).is_err() {
            drop((fetched, charge));
            charge = self.reserve(bytes).await;
            fetched = fetch().await?;
        }
        charge.set(bytes_of(&fetched));
        Ok((fetched, charge))
    }

    /// Waits until the node may take so many more bytes of messages from a peer. Cancel safe.
    pub async fn room_to_receive(&self, bytes: usize) {
        while bytes >= FREE_BYTES
            && self.used_for(Account::Received) > self.capacity() / 4
            && self
                .passive_charge()
                .grow(Priority::Transit, bytes)
                .is_err()
        {
            sleep(RECHECK).await;
        }
    }

    /// Charges messages that are in memory already, whether or not there is room; none if they are small.
    #[must_use]
    pub fn in_transit(&self, bytes: usize) -> Option<BufferCharge> {
        (bytes >= FREE_BYTES).then(|| self.forced_charge(Account::Buffers, bytes))
    }

    fn forced_charge(&self, account: Account, bytes: usize) -> BufferCharge {
        let mut charge = BufferCharge::new(self, account, Holder::Passive);
        charge.set(bytes);
        charge
    }
}
