//! Makes a failing program short, by delta debugging.
//!
//! Invariant: the result has failed as it stands, and is a subsequence of the program.

/// Takes runs of steps out for as long as `fails` says that the rest still fails, halving their length down to one.
/// `fails` gives the number of steps that the failure took. Stops after `tries` calls of it.
pub async fn shrink<T: Clone>(
    mut program: Vec<T>,
    mut tries: usize,
    mut fails: impl AsyncFnMut(&[T]) -> Option<usize>,
) -> Vec<T> {
    let mut length = program.len().div_ceil(2);
    while length > 0 {
        let (mut start, before) = (0, program.len());
        while start < program.len() && tries > 0 {
            tries -= 1;
            let mut shorter = program.clone();
            shorter.drain(start..program.len().min(start + length));
            match fails(&shorter).await {
                Some(steps) => {
                    shorter.truncate(steps);
                    program = shorter;
                }
                None => start += length,
            }
        }
        // Taking out one step can make an earlier one needless.
        if length > 1 || program.len() == before {
            length /= 2;
        }
    }
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_steps_that_the_failure_needs_are_left() {
        let fails = async |steps: &[u32]| {
            let needs = [3, 41, 42].iter().all(|step| steps.contains(step));
            let last = steps.iter().position(|step| *step == 77);
            last.filter(|_| needs).map(|at| at + 1)
        };
        assert_eq!(
            shrink((0..100).collect(), 1_000, fails).await,
            [3, 41, 42, 77]
        );
        assert_eq!(shrink((0..100).collect(), 0, fails).await.len(), 100);
    }
}
