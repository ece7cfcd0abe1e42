//! The part of a subscription that reads its group's retry topic, as a member of a second group.

use std::sync::Arc;

use zms_core::{consumer::retry_topic::LONGEST_DELAY, metadata::ConsumeFrom};

use crate::consumer::{
    group_binding::GroupBinding,
    options::{Options, ordering::Ordering},
    worker::retry_store::RetryStore,
};

pub(super) struct RetryReader {
    pub(super) binding: GroupBinding,
    pub(super) options: Options,
    pub(super) store: Arc<RetryStore>,
}

impl RetryReader {
    /// Takes the reader's binding and half of the buffer, if the group has a retry topic. `others` are the
    /// bindings of the group's further topics.
    pub(super) fn split_off(
        group: &mut GroupBinding,
        others: &[GroupBinding],
        options: &mut Options,
    ) -> Result<Option<Self>, String> {
        let binding = group.retries.take().filter(|_| !group.route.borrow().broadcast);
        if options.retry.has_retry_topic {
            check_policy(options)?;
            if binding.is_none() {
                return Err("a retry topic needs a subscription with a group, without broadcast".to_owned());
            }
        }
        let Some((binding, sender)) = binding.zip(group.dead_letters.clone()) else { return Ok(None) };
        options.buffer.messages = options.buffer.messages.div_ceil(2);
        options.buffer.bytes = options.buffer.bytes.div_ceil(2);
        let routes = std::iter::once(&*group).chain(others).map(|part| part.route.clone()).collect();
        let store = Arc::new(RetryStore::new(binding.route.borrow().topic.clone(), routes, sender));
        let is_registered = group.registry.as_ref().is_none_or(|registry| !registry.is_direct);
        if is_registered || options.retry.has_retry_topic {
            store.exists.get_or_init(|| true);
        }
        Ok(Some(Self { binding: *binding, options: reader_options(options.clone(), group), store }))
    }
}

fn check_policy(options: &Options) -> Result<(), &'static str> {
    if options.retry.blocks() {
        return Err(
            "a retry topic needs a last step; set `exhausted` or RetryPolicy::then to dead-letter or skip, \
                    or leave it unset and run `zmsctl group set` with --dead-letters",
        );
    }
    if options.on_assignment.is_some() {
        return Err("on_assignment and a retry topic exclude each other, because any member may get a retry");
    }
    Ok(())
}

fn reader_options(mut options: Options, group: &GroupBinding) -> Options {
    options.retries_of = Some(group.route.clone());
    // A stored retry still ends in a dead letter after the option that stored it has been rolled back.
    if group.failure_topics.has_linked_dead_letters {
        options.retry.default_to_dead_letters();
    }
    // The longest wait that a manual switch allows for.
    options.delay = LONGEST_DELAY;
    // A member may store a retry before the reader has its first offsets.
    options.mode.consume_from = Some(ConsumeFrom::Earliest);
    options.mode.tags = None;
    // A slow retry must not delay the others of its partition.
    if options.ordering == Ordering::Partition {
        options.ordering = Ordering::Key;
    }
    options
}
