//! A tenant's names for its queues. SQS allows no dot in a name, so the tenant `shop` may write `shop.orders` as `orders`.
//!
//! Invariant: a name to which the caller has a right always means itself.

use std::borrow::Cow;

use lockstep_model::rule::What;

use super::{Call, error::Error, queue_name};
use crate::auth::{Access, Service};

impl Call<'_> {
    /// The queue that a URL means to this caller.
    pub(super) fn queue_at<'n>(&self, url: &'n str) -> Result<Cow<'n, str>, Error> {
        queue_name(url).map(|name| self.resolve(name))
    }

    /// The queue that a name means to this caller.
    pub(super) fn resolve<'n>(&self, name: &'n str) -> Cow<'n, str> {
        self.qualify(name, |access| access.may_see(&What::Name(name.as_bytes())))
    }

    /// The same for the beginning of names.
    pub(super) fn resolve_prefix<'n>(&self, prefix: &'n str) -> Cow<'n, str> {
        self.qualify(prefix, |access| !access.readable(prefix).is_empty())
    }

    fn qualify<'n>(&self, name: &'n str, has_right: impl FnOnce(&Access) -> bool) -> Cow<'n, str> {
        let Some(tenant) = self.caller.tenant(Service::Queue) else {
            return name.into();
        };
        let has_dot = name.strip_suffix(".fifo").unwrap_or(name).contains('.');
        if has_dot || has_right(&self.caller.access(Service::Queue, "GetQueue")) {
            return name.into();
        }
        format!("{tenant}.{name}").into()
    }

    /// The URL of a queue that was found under the `resolved` prefix. Clients search it for the name that they `asked` for.
    pub(super) fn listed_url(&self, name: &str, asked: &str, resolved: &str) -> String {
        let alias = name
            .strip_prefix(resolved)
            .map(|rest| format!("{asked}{rest}"));
        let alias = alias.filter(|alias| self.resolve(alias) == name);
        self.url(alias.as_deref().unwrap_or(name))
    }

    /// The part of a new queue's name that has to follow the rules of SQS.
    pub(super) fn without_tenant<'n>(&self, name: &'n str) -> &'n str {
        match name.split_once('.') {
            Some((tenant, rest))
                if rest != "fifo" && self.caller.tenant(Service::Queue) == Some(tenant) =>
            {
                rest
            }
            Some(_) | None => name,
        }
    }
}
