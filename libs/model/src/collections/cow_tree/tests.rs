//! The tree against a `BTreeMap`, growing to three levels and shrinking to nothing.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use xxhash_rust::xxh3::xxh3_64;

use super::{CAPACITY, Child, CowTree, Keyed, MIN_ITEMS, NO_PRIORITY, Node};

type Item = (Vec<u8>, u64);

const KEYS: u64 = 6_000;

impl Keyed for Item {
    fn key(&self) -> &[u8] {
        &self.0
    }

    /// Many items share one, and a fifth have none.
    fn priority(&self) -> u64 {
        match self.1 * 7_919 % 601 {
            priority @ 0..480 => priority,
            _ => NO_PRIORITY,
        }
    }
}

#[derive(Clone, Default)]
struct Both(CowTree<Item>, BTreeMap<Vec<u8>, u64>);

impl Both {
    fn set(&mut self, key: &[u8], value: Option<u64>) {
        let expected = match value {
            Some(value) => self.1.insert(key.to_vec(), value),
            None => self.1.remove(key),
        };
        self.0.update(key, |old| {
            assert_eq!(old.map(|old| old.1), expected, "{key:?}");
            Some((key.to_vec(), value?))
        });
    }

    fn compare_from(&self, from: Bound<&[u8]>, count: usize) {
        let found = self.0.leaves_from(from).flatten().take(count);
        let expected = self.1.range::<[u8], _>((from, Bound::Unbounded));
        let found = found.map(|item| (&item.0, &item.1));
        assert!(found.eq(expected.take(count)), "{from:?}");
    }

    fn probe(&self, key: &[u8]) {
        assert_eq!(self.0.get(key).map(|item| &item.1), self.1.get(key));
        self.compare_from(Bound::Included(key), 2);
        self.compare_from(Bound::Excluded(key), 2);
    }
}

/// Also checks that the tree is balanced.
fn height(node: &Node<Item>) -> usize {
    let Node::Branch(page) = node else { return 1 };
    let below = height(&page.items()[0].node);
    for child in page.items() {
        assert!((MIN_ITEMS..CAPACITY).contains(&child.node.len()));
        assert_eq!(height(&child.node), below);
        assert_eq!(child.lowest, child.node.lowest());
    }
    below + 1
}

/// The trees together, each labelled with its position.
fn compare_priorities(all: &[Both]) {
    let mut expected = Vec::new();
    for (label, both) in all.iter().enumerate() {
        let items = both.0.leaves_from(Bound::Unbounded).flatten();
        let items = items.filter(|item| item.priority() != NO_PRIORITY);
        let own: Vec<_> = items.map(|item| (item.priority(), label, item)).collect();
        let first = own.iter().min();
        assert_eq!(both.0.lowest_priority(), first.map(|it| it.0));
        assert_eq!(both.0.first_by_priority(), first.map(|it| it.2));
        expected.extend(own);
    }
    expected.sort_unstable();
    for most in [0, 50, NO_PRIORITY] {
        let found = CowTree::by_priority(all.iter().map(|both| &both.0).enumerate(), most);
        let found = found.map(|(label, item)| (item.priority(), label, item));
        assert!(found.eq(expected.iter().copied().take_while(|it| it.0 <= most)));
    }
}

/// What mimalloc takes for a block: four sizes for each power of two, at least 16 bytes apart.
fn block(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// The memory of a tree, if its items had so many bytes.
fn memory(node: &Node<Item>, item_bytes: usize) -> usize {
    const COUNTS: usize = 2 * size_of::<usize>();
    let items: usize = match node {
        Node::Leaf(page) => block(page.capacity() * item_bytes),
        Node::Branch(page) => {
            let children = page.items().iter();
            let below =
                children.map(|it| block(COUNTS + it.lower.len()) + memory(&it.node, item_bytes));
            block(page.capacity() * size_of::<Child<Item>>()) + below.sum::<usize>()
        }
    };
    block(COUNTS + size_of::<Node<Item>>()) + items
}

fn mix(number: u64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

#[test]
fn it_and_its_clones_agree_with_a_plain_map() {
    let shapes: [fn(u64) -> Vec<u8>; 4] = [
        |nth| format!("key:{nth:012}").into(),
        |nth| (u64::MAX - nth).to_be_bytes().into(),
        |nth| format!("{}:equal heads:{}", nth % 50, mix(nth)).into(),
        // Prefixes of each other, made of the bytes that heads are padded with.
        |nth| {
            let bits = 0..(nth + 1).ilog2();
            bits.map(|bit| (((nth + 1) >> bit) & 1) as u8 * 255)
                .collect()
        },
    ];
    for key in shapes {
        let (mut both, mut clones) = (Both::default(), Vec::new());
        for step in 0..3 * KEYS {
            let any = mix(step) % KEYS;
            match step / KEYS {
                0 => both.set(&key(step), Some(step)),
                1 => both.set(&key(any), step.is_multiple_of(3).then_some(step)),
                _ => both.set(&key(step % KEYS), None),
            }
            both.probe(&key(any));
            both.probe(&shapes[step as usize % shapes.len()](any));
            assert_eq!(both.0.lowest, both.0.root.lowest());
            if step.is_multiple_of(100) {
                height(&both.0.root);
            }
            if step.is_multiple_of(1_000) {
                clones.push(both.clone());
            }
        }
        assert!(both.0.is_empty());
        assert_eq!(clones.iter().map(|it| height(&it.0.root)).max(), Some(3));
        let keys: Vec<_> = (0..=KEYS).map(key).collect();
        let trees = clones.iter().map(|it| Some(&it.0)).chain([None]).cycle();
        let lookups = trees.zip(keys.iter().map(Vec::as_slice));
        assert!(CowTree::get_all(lookups.clone()).eq(lookups.map(|(tree, key)| tree?.get(key))));
        for pair in clones.chunks(2) {
            compare_priorities(pair);
        }
        for clone in clones {
            clone.compare_from(Bound::Unbounded, usize::MAX);
        }
    }
}

fn leaves<'a>(node: &'a Arc<Node<Item>>, found: &mut Vec<&'a Arc<Node<Item>>>) {
    match &**node {
        Node::Leaf(_) => found.push(node),
        Node::Branch(page) => page.items().iter().for_each(|it| leaves(&it.node, found)),
    }
}

#[test]
fn a_drained_clone_keeps_only_the_leaves_that_it_has_yet_to_show() {
    let mut both = Both::default();
    for nth in 0..KEYS {
        both.set(&mix(nth).to_be_bytes(), Some(nth));
    }
    assert_eq!(height(&both.0.root), 3);
    let Both(clone, expected) = both.clone();
    let mut shared = Vec::new();
    leaves(&clone.root, &mut shared);
    let watched: Vec<_> = shared.into_iter().map(Arc::downgrade).collect();
    for key in expected.keys() {
        both.set(key, Some(KEYS));
    }
    let (mut shown, mut left) = (Vec::new(), watched.len());
    clone.drain(|leaf| {
        let alive = watched.iter().filter(|it| it.strong_count() > 0);
        assert_eq!(alive.count(), left);
        left -= 1;
        shown.extend_from_slice(leaf);
    });
    assert_eq!(shown, Vec::from_iter(expected));
    both.compare_from(Bound::Unbounded, usize::MAX);
}

/// A row has 24 bytes in its tree, and a key in the order of eviction 32.
#[test]
fn pages_stay_dense_while_keys_come_and_go() {
    const LIVE: u64 = 8_000;
    let numbers: [fn(u64) -> u64; 2] = [|nth| nth, mix];
    for number in numbers {
        let (mut both, key) = (Both::default(), |nth: u64| format!("{:016x}", number(nth)));
        for nth in 0..4 * LIVE {
            both.set(key(nth).as_bytes(), Some(nth));
            if let Some(oldest) = nth.checked_sub(LIVE) {
                both.set(key(oldest).as_bytes(), None);
            }
            if (nth + 1).is_multiple_of(LIVE) {
                let [row, order] = [24, 32].map(|bytes| memory(&both.0.root, bytes) / both.1.len());
                assert!(
                    row <= 44 && order <= 52,
                    "{row} and {order} bytes after {nth} keys"
                );
            }
        }
    }
}
