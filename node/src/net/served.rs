//! A stream of answers that does the work for them itself.
//!
//! A task that sends its answers to another one, which writes them, costs a wake-up for every answer. Here the task that
//! writes them does both.
//!
//! Invariant: the work goes on for as long as somebody reads its answers, and ends with the stream.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use futures::Stream;
use tokio::sync::mpsc;
use tonic::Status;

/// See the module.
pub struct Served<T> {
    work: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    answers: mpsc::Receiver<Result<T, Status>>,
}

impl<T> Served<T> {
    /// What `work` sends to these answers. It waits while so many of them are unread.
    pub fn new<W>(ahead: usize, work: impl FnOnce(mpsc::Sender<Result<T, Status>>) -> W) -> Self
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let (sender, answers) = mpsc::channel(ahead);
        Self {
            work: Some(Box::pin(work(sender))),
            answers,
        }
    }
}

impl<T> Stream for Served<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Ok(answer) = self.answers.try_recv() {
            return Poll::Ready(Some(answer));
        }
        if let Some(work) = &mut self.work
            && work.as_mut().poll(cx).is_ready()
        {
            self.work = None;
        }
        self.answers.poll_recv(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn all_answers_come_and_the_work_ends_with_its_reader() {
        let (alive, ended) = tokio::sync::oneshot::channel::<()>();
        let count = |answers: mpsc::Sender<Result<u32, Status>>| async move {
            let _alive = alive;
            for n in 0..5 {
                answers.send(Ok(n)).await.unwrap();
                tokio::task::yield_now().await;
            }
            std::future::pending::<()>().await;
        };
        let mut served = Served::new(2, count);
        for n in 0..5 {
            assert_eq!(served.next().await.unwrap().unwrap(), n);
        }
        drop(served);
        assert!(ended.await.is_err());

        let once = |answers: mpsc::Sender<Result<u32, Status>>| async move {
            let _ = answers.send(Ok(7)).await;
        };
        let answers: Vec<_> = Served::new(2, once).map(Result::unwrap).collect().await;
        assert_eq!(answers, [7]);
    }
}
