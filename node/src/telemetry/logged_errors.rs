//! Lets tests see which errors the node logs.

/// A future's result, and the errors that this thread has logged meanwhile.
pub(crate) async fn logged_errors<T>(work: impl Future<Output = T>) -> (T, String) {
    let log = tempfile::NamedTempFile::new().unwrap();
    let errors = tracing_subscriber::fmt().with_env_filter("lockstep_node=error");
    let _logging =
        tracing::subscriber::set_default(errors.with_writer(log.reopen().unwrap()).finish());
    (work.await, std::fs::read_to_string(log).unwrap())
}
