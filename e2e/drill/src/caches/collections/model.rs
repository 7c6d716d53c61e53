//! The sequential specification of a collection of numbers.

use crate::linear::Object;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Hash,
    Set,
    SortedSet,
    List,
}

/// An operation with its reply; none where that is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// A list replies with its length, the others with 1 if the element is new.
    Add(u64, Option<usize>),
    /// Whether it was there.
    Remove(u64, Option<bool>),
    /// The first element, if there was one.
    Pop(Option<Option<u64>>),
    Read(Vec<u64>),
}

/// The elements: in a list's order, or else ascending.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Collection(pub(super) Kind, pub(super) Vec<u64>);

impl Object for Collection {
    type Deed = Operation;

    fn after(&self, operation: &Operation) -> Option<Self> {
        let mut elements = self.1.clone();
        let fits = match operation {
            Operation::Add(element, reply) if self.0 == Kind::List => {
                elements.push(*element);
                reply.is_none_or(|it| it == elements.len())
            }
            Operation::Add(element, reply) => {
                if let Err(at) = elements.binary_search(element) {
                    elements.insert(at, *element);
                }
                reply.is_none_or(|it| it == elements.len() - self.1.len())
            }
            Operation::Remove(element, reply) => {
                elements.retain(|it| it != element);
                reply.is_none_or(|it| it == self.1.contains(element))
            }
            Operation::Pop(reply) => {
                let first = (!elements.is_empty()).then(|| elements.remove(0));
                reply.is_none_or(|it| it == first)
            }
            Operation::Read(seen) => *seen == elements,
        };
        fits.then_some(Self(self.0, elements))
    }

    fn only_looks(operation: &Operation) -> bool {
        matches!(
            operation,
            Operation::Add(_, Some(0))
                | Operation::Remove(_, Some(false))
                | Operation::Pop(Some(None))
                | Operation::Read(_)
        )
    }
}
