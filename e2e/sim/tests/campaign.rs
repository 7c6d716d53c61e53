//! The simulation as its users run it.

use std::process::Command;

struct Output {
    code: Option<i32>,
    text: String,
    log: String,
}

impl Output {
    /// The rest of the first line that has this text.
    fn after(&self, start: &str) -> &str {
        let found = self.text.lines().find_map(|line| line.split_once(start));
        found
            .unwrap_or_else(|| panic!("no {start:?} in:\n{}", self.text))
            .1
    }

    fn trace(&self) -> &str {
        &self.after(": trace ")[..16]
    }
}

fn simulate(flags: &str, hooks: &[(&str, &str)]) -> Output {
    let output = Command::new(env!("CARGO_BIN_EXE_lockstep-sim"))
        .args(flags.split(' '))
        .envs(hooks.iter().copied())
        .output()
        .expect("the program starts");
    Output {
        code: output.status.code(),
        text: String::from_utf8_lossy(&output.stdout).into_owned(),
        log: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

#[test]
fn a_seed_has_the_same_trace_with_and_without_logs() {
    let flags = "--seed=1 --loads=expiry --faults=power-loss,freeze,cut";
    let (quiet, logged) = (
        simulate(flags, &[]),
        simulate(&format!("{flags} --log=debug"), &[]),
    );
    assert_eq!(quiet.code, Some(0), "{}", quiet.text);
    assert_eq!(quiet.trace(), logged.trace());
    assert!(logged.log.contains("injecting") && logged.log.contains("node-3 DEBUG"));
}

#[test]
fn a_panic_fails_the_run_and_the_printed_command_replays_it() {
    let hook = [("LOCKSTEP_BREAK", "the storage writer:100")];
    let first = simulate("--seed=2 --count=5 --jobs=1 --loads=locks", &hook);
    assert_eq!(first.code, Some(1), "{}", first.text);
    assert!(first.text.contains("a test breaks the storage writer"));
    let flags = first.after("replay: LOCKSTEP_BREAK='the storage writer:100' make simulate ARGS=");
    let replayed = simulate(flags.trim_matches('\''), &hook);
    assert_eq!(replayed.after("violation: "), first.after("violation: "));
    assert_eq!(replayed.trace(), first.trace());
    assert_ne!(
        simulate("--seed=3 --loads=locks", &hook).trace(),
        first.trace()
    );
}

#[test]
fn fewer_seeds_than_planned_are_a_failure() {
    let late = simulate(
        "--seed=1 --count=1000 --seconds=1 --jobs=1 --loads=expiry --faults=wrong-clock",
        &[],
    );
    assert_eq!(late.code, Some(1), "{}", late.text);
    let (started, _) = late.after("FAILED: only ").split_once(" of 1000 ").unwrap();
    let missing = 1000 - started.parse::<u32>().unwrap();
    assert_eq!(
        late.after(" passed, "),
        format!("{missing} failed, 0 skipped")
    );
}

#[test]
fn a_replica_that_diverges_is_found() {
    let found = simulate(
        "--seed=1 --loads=expiry --faults=wrong-clock",
        &[("LOCKSTEP_DIVERGE", "1:50")],
    );
    assert_eq!(found.code, Some(1), "{}", found.text);
    assert!(
        found
            .after("violation: ")
            .contains("replicas have diverged")
    );
}

#[test]
fn a_seed_repeats_although_its_restarts_cause_compactions() {
    let repeated = simulate("--seed=70002 --twice", &[]);
    assert_eq!(repeated.code, Some(0), "{}", repeated.text);
}
