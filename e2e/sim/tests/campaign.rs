//! The simulation as its users run it.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

/// A seed that runs for hours.
const ENDLESS: &str = "--seed=1 --loads=expiry --faults=wrong-clock --fault-seconds=1000000";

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
    let flags = "--seed=1 --loads=expiry --faults=power-loss,freeze,cut --fault-seconds=15";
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
        "--seed=1 --count=1000 --seconds=1 --jobs=1 --loads=expiry --faults=wrong-clock --fault-seconds=0",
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
fn nodes_are_filled_and_emptied_through_changes_of_leader() {
    let filled = simulate(
        "--seed=1 --loads=filling --faults=handover --fault-seconds=30 --log=info",
        &[],
    );
    assert_eq!(filled.code, Some(0), "{}", filled.text);
    assert!(filled.log.contains("memory is low") && filled.log.contains("there is memory again"));
}

#[test]
fn backlogs_outgrow_their_key_windows() {
    let drained = simulate(
        "--seed=1 --loads=queue --faults=handover,crash --fault-seconds=10 --log=lockstep_node::service::queues=debug",
        &[],
    );
    assert_eq!(drained.code, Some(0), "{}", drained.text);
    assert!(drained.log.contains("keys of a backlog were indexed"));
}

#[test]
fn a_seed_repeats_although_its_restarts_cause_compactions() {
    let repeated = simulate("--seed=70002 --loads=locks --lock-shards=all --twice", &[]);
    assert_eq!(repeated.code, Some(0), "{}", repeated.text);
    assert!(repeated.text.contains("handover,restart,scale"));
}

#[test]
fn a_seed_that_runs_out_of_real_time_neither_passes_nor_fails() {
    let slow = simulate(&format!("{ENDLESS} --timeout=1"), &[]);
    assert_eq!(slow.code, Some(2), "{}", slow.text);
    assert!(slow.after("SKIPPED seed 1: ").contains("has not ended"));
    assert_eq!(slow.after("0 passed, "), "0 failed, 1 skipped");
    assert!(!slow.text.contains("violation"), "{}", slow.text);
}

#[test]
fn an_interrupted_run_prints_its_totals() {
    let mut campaign = Command::new(env!("CARGO_BIN_EXE_lockstep-sim"))
        .args(ENDLESS.split(' '))
        .arg("--log=lockstep_sim=info")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The seed logs its plan as soon as it runs.
    let mut log = BufReader::new(campaign.stderr.take().unwrap());
    log.read_line(&mut String::new()).unwrap();
    kill_process(Pid::from_child(&campaign), Signal::TERM).unwrap();
    let output = campaign.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{text}");
    let totals = "SKIPPED seed 1: interrupted\n0 passed, 0 failed, 1 skipped\nfigure seeds 0 ";
    assert!(text.starts_with(totals), "{text}");
}

#[test]
fn damage_is_found_and_backups_are_restored() {
    // The seed builds no snapshots, so a restart reads every log entry.
    let flags = "--seed=8 --loads=backup --faults=damage --fault-seconds=5";
    let log = "--log=lockstep_sim=info,lockstep_node=error";
    let run = simulate(&format!("{flags} {log}"), &[]);
    assert_eq!(run.code, Some(0), "{}", run.text);
    for words in ["corrupt record", "restored the backup"] {
        assert!(run.log.contains(words), "no {words:?} in:\n{}", run.log);
    }
}

#[test]
fn jobs_limits_and_semaphores_outlive_a_lost_disk() {
    let flags = "--seed=8 --loads=jobs,hold-limits,resizing --faults=lost-disk --fault-seconds=4";
    let log = "--log=lockstep_node::cluster::formation=info";
    let run = simulate(&format!("{flags} --lock-shards=default {log}"), &[]);
    assert_eq!(run.code, Some(0), "{}", run.text);
    assert!(run.log.contains("joining: joined"), "{}", run.log);
}

/// These search through seeds for minutes, and test the simulation and not the product, so they run every night.
mod reverted_fixes {
    use super::simulate;

    /// These lasting faults stop no service, unless the fix is taken out.
    fn needs_fix(faults: &str, fix: &str) {
        // The seed has three nodes and one data shard.
        let flags = format!("--seed=2 --loads=expiry --faults={faults} --fault-seconds=0");
        let fixed = simulate(&flags, &[]);
        assert_eq!(fixed.code, Some(0), "{}", fixed.text);
        let reverted = simulate(&flags, &[("LOCKSTEP_REVERT", fix)]);
        assert_eq!(reverted.code, Some(1), "{}", reverted.text);
        let finding = reverted.after("violation: ");
        assert!(finding.contains("no node serves"), "{}", reverted.text);
    }

    #[test]
    fn dropped_answers_to_heartbeats_are_found_on_slow_links() {
        needs_fix("all-links-slow", "late-heartbeats");
    }

    #[test]
    fn dropped_requests_for_votes_are_found_on_slow_disks() {
        needs_fix("all-disks-slow,crash", "slow-elections");
    }

    /// Some seed finds this if the fix is taken out, and passes with it. An earlier seed may find another symptom of the same
    /// fault, and must then pass with the fix too.
    fn is_found_without(fix: &str, flags: &str, finding: &str) {
        const LAST_SEED: u64 = 60;
        let mut first = 1;
        while first <= LAST_SEED {
            let count = LAST_SEED + 1 - first;
            let campaign = format!("--seed={first} --count={count} --seconds=600 {flags}");
            let reverted = simulate(&campaign, &[("LOCKSTEP_REVERT", fix)]);
            assert_eq!(reverted.code, Some(1), "{}", reverted.text);
            let replay = reverted.after("ARGS='").trim_end_matches('\'');
            let fixed = simulate(replay, &[]);
            assert_eq!(fixed.code, Some(0), "{}", fixed.text);
            if reverted.after("violation: ").contains(finding) {
                return;
            }
            let is_replayed = |seed: &u64| replay.starts_with(&format!("--seed={seed} "));
            first = (first..=LAST_SEED).find(is_replayed).unwrap_or(LAST_SEED) + 1;
        }
        panic!("no seed finds that {finding}");
    }

    #[test]
    fn the_election_of_a_lagging_node_by_an_older_copy_is_found() {
        let flags = "--loads=backlog --faults=old-disk --fault-seconds=12";
        is_found_without("older-copies", flags, "the leader lacks entries");
    }

    #[test]
    fn a_late_deletion_is_found() {
        let flags = "--loads=late-deletions --faults=late-requests --fault-seconds=15";
        is_found_without("late-changes", flags, "a late deletion has taken");
    }

    #[test]
    fn an_abandoned_write_is_found() {
        let flags = "--loads=abandoned-writes --faults=freeze";
        is_found_without("abandoned-commands", flags, "the abandoned write");
    }

    #[test]
    fn a_job_for_a_stopped_node_is_found() {
        let flags = "--loads=blocked-clients --faults=freeze,power-loss --fault-seconds=15";
        is_found_without("waiter-confirmation", flags, "which had stopped");
    }
}
