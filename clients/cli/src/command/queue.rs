//! `queue`: changes of queues, and the way to its other commands.
//!
//! Invariant: a change names only what was asked for; other settings stay as they are.

mod consume;
mod consumers;
mod dead_letters;
mod exec;
pub(super) mod publish;
mod show;

use lockstep_client::{Client, Overflow, Queue, QueueOptions, Queues, Reason, RequestError};

use crate::{
    args::{Format, OverflowOption, QueueAction, SettingOptions},
    command::confirm,
    exit::{self, Failure},
    output::Output,
    row::{self, QueueCancelled, QueueRemoved},
    table::printable,
};

/// Does what was asked for; the exit code.
pub(crate) async fn act(
    client: &Client,
    action: QueueAction,
    output: &Output,
) -> Result<u8, Failure> {
    let queues = client.queues();
    match action {
        QueueAction::Create {
            name,
            partitions,
            settings,
        } => {
            let queue = create(&queues, &name, partitions, &settings).await?;
            changed(&queue, "created", output)?;
        }
        QueueAction::Declare {
            name,
            partitions,
            settings,
        } => {
            let basic = set(settings.basic(), partitions, QueueOptions::partitions);
            let all = settings.with_extra(basic);
            changed(&queues.declare_with(&name, &all).await?, "exists", output)?;
        }
        QueueAction::Update { name, settings } => update(client, &name, &settings, output).await?,
        QueueAction::Pause { name } => changed(&queues.pause(&name).await?, "is paused", output)?,
        QueueAction::Resume { name } => {
            changed(&queues.resume(&name).await?, "delivers again", output)?;
        }
        QueueAction::Ls { prefix, limit } => {
            show::list(client, &prefix.unwrap_or_default(), limit, output).await?;
        }
        QueueAction::Consumers { name, limit } => {
            consumers::list(client, &name, limit, output).await?;
        }
        QueueAction::Describe { name } => show::describe(client, &name, output).await?,
        QueueAction::Peek {
            name,
            partition,
            after,
            limit,
            dead,
        } => show::peek(client, &name, partition, (after, limit), dead, output).await?,
        QueueAction::Purge {
            name,
            dead,
            in_flight,
            one,
        } => {
            dead_letters::purge(&queues, &name, (dead, one.get()), in_flight, output).await?;
        }
        QueueAction::Redrive { name, one } => {
            dead_letters::redrive(&queues, &name, &one, output).await?;
        }
        QueueAction::Rm {
            name,
            if_empty,
            force,
            yes,
        } => remove(client, name, (if_empty, force, yes), output).await?,
        QueueAction::Cancel { name, id } => cancel(&queues, name, id, output).await?,
        QueueAction::Publish(options) => publish::publish(client, options, output).await?,
        QueueAction::Consume(options) => {
            return consume::consume(client, options, output).await;
        }
    }
    Ok(exit::OK)
}

async fn cancel(
    queues: &Queues,
    queue: String,
    id: String,
    output: &Output,
) -> Result<(), Failure> {
    let (name, shown) = (printable(&queue), printable(&id));
    if !queues.cancel_delayed(&queue, &id).await? {
        return Err(Failure::Other(format!(
            "{name} has no delayed message with the id {shown}: it may be due already. `queue publish --id ID` gives the ids ID-1, ID-2 and so on; `queue peek --output json` shows them"
        )));
    }
    match output.format() {
        Format::Json => output.json(&QueueCancelled { queue, id }),
        Format::Table => output.write(&format!("{shown} is cancelled in {name}\n")),
    }
}

async fn remove(
    client: &Client,
    name: String,
    (if_empty, force, yes): (bool, bool, bool),
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.queues();
    if !yes && !if_empty {
        let count = async {
            let found = queues.describe(&name).await?;
            if found.extra.deletion_protection {
                // The cluster refuses anyway.
                return Ok(0);
            }
            let (depth, follow_ups) = (found.info.depth(), found.follow_ups);
            Ok(depth.ready
                + depth.delayed
                + depth.in_flight
                + depth.dead
                + depth.moving
                + follow_ups)
        };
        confirm::deletion(&format!("queue {name}"), "message", count, output).await?;
    }
    if force {
        queues.force_delete(&name).await?;
    } else if if_empty {
        queues.delete_if_empty(&name).await?;
    } else {
        queues.delete(&name).await?;
    }
    match output.format() {
        Format::Json => output.json(&QueueRemoved {
            queue: name,
            removed: true,
        }),
        Format::Table => output.write(&format!("{} is removed\n", printable(&name))),
    }
}

async fn create(
    queues: &Queues,
    name: &str,
    partitions: Option<u32>,
    options: &SettingOptions,
) -> Result<Queue, RequestError> {
    let basic = set(options.basic(), partitions, QueueOptions::partitions);
    let all = options.with_extra(basic.clone());
    match queues.create_with(name, &all).await {
        // Scripts rely on it: a queue that differs only in retention, labels or counting timeouts gets these.
        Err(RequestError::Refused(error)) if error.reason == Reason::QueueExists => {
            queues.create_with(name, &basic).await?;
            let extra = options.with_extra(QueueOptions::new());
            queues.change_with(name, &extra).await
        }
        created => created,
    }
}

async fn update(
    client: &Client,
    name: &str,
    options: &SettingOptions,
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.queues();
    let before = queues.get(name).await?.queue.revision;
    let options = options.with_extra(options.basic());
    let queue = queues.change_with(name, &options).await?;
    if queue.revision == before {
        return changed(&queue, "is unchanged", output);
    }
    changed(&queue, "is updated", output)
}

impl SettingOptions {
    /// The options in which `queue create` must agree with a queue that exists.
    fn basic(&self) -> QueueOptions {
        let overflow = self.overflow.map(|overflow| match overflow {
            OverflowOption::Reject => Overflow::Reject,
            OverflowOption::DropOldest => Overflow::DropOldest,
        });
        let dead_letter_queue = self.dead_letter_queue.as_deref().map(unless_default);
        let mut all = QueueOptions::new();
        all = set(all, self.visibility, QueueOptions::visibility);
        all = set(all, self.max_deliveries, QueueOptions::max_deliveries);
        all = set(
            all,
            self.single_active_consumer,
            QueueOptions::single_active_consumer,
        );
        all = set(
            all,
            self.require_encryption,
            QueueOptions::require_encryption,
        );
        all = set(all, self.max_message_bytes, QueueOptions::max_message_bytes);
        all = set(all, self.id_window, QueueOptions::id_window);
        all = set(all, self.max_in_flight, QueueOptions::max_in_flight);
        all = set(
            all,
            self.max_length.map(unless_default),
            QueueOptions::max_length,
        );
        all = set(
            all,
            self.max_bytes.map(unless_default),
            QueueOptions::max_bytes,
        );
        all = set(all, dead_letter_queue, QueueOptions::dead_letter_queue);
        all = set(
            all,
            self.deletion_protection,
            QueueOptions::deletion_protection,
        );
        self.with_retry_policy(set(all, overflow, QueueOptions::overflow))
    }

    fn with_retry_policy(&self, mut all: QueueOptions) -> QueueOptions {
        let spans = [self.min_backoff, self.max_backoff, self.attempt_timeout];
        let [min, max, timeout] = spans.map(|span| span.map(unless_default));
        all = set(all, min, QueueOptions::min_backoff);
        all = set(all, max, QueueOptions::max_backoff);
        all = set(all, timeout, QueueOptions::attempt_timeout);
        let blocks = self.dead_letters_block_key;
        set(all, blocks, QueueOptions::dead_letters_block_key)
    }

    /// Adds the other options.
    fn with_extra(&self, mut all: QueueOptions) -> QueueOptions {
        for (name, value) in &self.labels {
            all = match value.as_str() {
                "" => all.remove_label(name),
                value => all.label(name, value),
            };
        }
        all = set(all, self.count_timeouts, QueueOptions::count_timeouts);
        set(
            all,
            self.retention.map(unless_default),
            QueueOptions::retention,
        )
    }
}

fn set<T>(
    all: QueueOptions,
    value: Option<T>,
    setter: impl FnOnce(QueueOptions, T) -> QueueOptions,
) -> QueueOptions {
    match value {
        Some(value) => setter(all, value),
        None => all,
    }
}

/// On the command line, 0 and "" stand for none.
fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

fn changed(queue: &Queue, how: &str, output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&row::Queue::from(queue)),
        Format::Table => output.write(&format!("{} {how}\n", printable(&queue.name))),
    }
}
