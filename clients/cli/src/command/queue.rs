//! `queue`: changes of queues, and the way to its other commands.
//!
//! Invariant: a change names only what was asked for; other settings stay as they are.

mod consume;
mod consumers;
mod dead_letters;
mod exec;
pub(super) mod publish;
mod show;

use lockstep_client::{Client, Overflow, Queue, QueueSettings, Queues};

use crate::{
    args::{Format, OverflowOption, QueueAction, SettingOptions},
    exit::{self, Failure},
    output::Output,
    row::{self, QueueRemoved},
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
            settings: options,
        } => {
            let mut settings = QueueSettings {
                partitions: partitions.unwrap_or_default(),
                ..QueueSettings::default()
            };
            options.apply(&mut settings);
            let queue = queues.create(&name, &settings).await?;
            let queue = options.apply_extra(&queues, &name).await?.unwrap_or(queue);
            changed(&queue, "created", output)?;
        }
        QueueAction::Update { name, settings } => {
            update(client, &name, &settings, output).await?;
        }
        QueueAction::Pause { name } => {
            changed(&queues.pause(&name).await?, "is paused", output)?;
        }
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
        } => remove(client, name, if_empty, force, output).await?,
        QueueAction::Publish(options) => publish::publish(client, options, output).await?,
        QueueAction::Consume(options) => {
            return consume::consume(client, options, output).await;
        }
    }
    Ok(exit::OK)
}

async fn remove(
    client: &Client,
    name: String,
    if_empty: bool,
    force: bool,
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.queues();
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

async fn update(
    client: &Client,
    name: &str,
    options: &SettingOptions,
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.queues();
    let before = queues.get(name).await?.queue.settings;
    let queue = queues.change(name, |of| options.apply(of)).await?;
    if let Some(queue) = options.apply_extra(&queues, name).await? {
        return changed(&queue, "is updated", output);
    }
    if queue.settings == before {
        return changed(&queue, "is unchanged", output);
    }
    changed(&queue, "is updated", output)
}

impl SettingOptions {
    /// Applies the options that are not among [`QueueSettings`]. Returns the queue if that has changed it.
    async fn apply_extra(&self, queues: &Queues, name: &str) -> Result<Option<Queue>, Failure> {
        if self.retention.is_none() && self.count_timeouts.is_none() && self.labels.is_empty() {
            return Ok(None);
        }
        let changing = queues.change_extra_settings(name, |extra| {
            if let Some(retention) = self.retention {
                extra.retention = (!retention.is_zero()).then_some(retention);
            }
            extra.count_timeouts = self.count_timeouts.unwrap_or(extra.count_timeouts);
            for (key, value) in &self.labels {
                if value.is_empty() {
                    extra.labels.remove(key);
                } else {
                    extra.labels.insert(key.clone(), value.clone());
                }
            }
        });
        if !changing.await? {
            return Ok(None);
        }
        Ok(Some(queues.get(name).await?.queue))
    }

    fn apply(&self, settings: &mut QueueSettings) {
        fn set<T: Clone>(setting: &mut T, option: Option<&T>) {
            if let Some(option) = option {
                setting.clone_from(option);
            }
        }
        set(
            &mut settings.require_encryption,
            self.require_encryption.as_ref(),
        );
        set(&mut settings.visibility, self.visibility.as_ref());
        set(&mut settings.max_deliveries, self.max_deliveries.as_ref());
        set(
            &mut settings.single_active_consumer,
            self.single_active_consumer.as_ref(),
        );
        set(
            &mut settings.max_message_bytes,
            self.max_message_bytes.as_ref(),
        );
        set(&mut settings.id_window, self.id_window.as_ref());
        set(&mut settings.max_in_flight, self.max_in_flight.as_ref());
        if let Some(name) = &self.dead_letter_queue {
            settings.dead_letter_queue = Some(name.clone()).filter(|name| !name.is_empty());
        }
        if let Some(length) = self.max_length {
            settings.max_length = (length > 0).then_some(length);
        }
        if let Some(bytes) = self.max_bytes {
            settings.max_bytes = (bytes > 0).then_some(bytes);
        }
        if let Some(overflow) = self.overflow {
            settings.overflow = match overflow {
                OverflowOption::Reject => Overflow::Reject,
                OverflowOption::DropOldest => Overflow::DropOldest,
            };
        }
    }
}

fn changed(queue: &Queue, how: &str, output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&row::Queue::from(queue)),
        Format::Table => output.write(&format!("{} {how}\n", printable(&queue.name))),
    }
}
