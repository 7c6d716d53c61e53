//! The tree against a `BTreeMap`, growing to three levels and shrinking to nothing.

use std::{collections::BTreeMap, ops::Bound};

use xxhash_rust::xxh3::xxh3_64;

use super::{CAPACITY, CowTree, Keyed, MIN_ITEMS, Node};

type Item = (Vec<u8>, u64);

const KEYS: u64 = 6_000;

impl Keyed for Item {
    fn key(&self) -> &[u8] {
        &self.0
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
    }
    below + 1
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
        for clone in clones {
            clone.compare_from(Bound::Unbounded, usize::MAX);
        }
    }
}
