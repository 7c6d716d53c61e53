// Stops workers and jobs at SIGTERM or SIGINT.
//
// Invariant: the first signal stops all of them. A second one does what it did before, and so ends a stop that hangs.

const SIGNALS = ['SIGTERM', 'SIGINT'] as const;

const running = new Set<AbortController>();

/** Runs a loop until the user's signal aborts or, if there is none, until the process is told to stop. */
export async function untilStopped(
  signal: AbortSignal | undefined,
  loop: (stop: AbortSignal) => Promise<void>,
): Promise<void> {
  if (signal) return loop(signal);
  const controller = new AbortController();
  if (running.size === 0) for (const name of SIGNALS) process.on(name, stopAll);
  running.add(controller);
  try {
    await loop(controller.signal);
  } finally {
    running.delete(controller);
    if (running.size === 0) stopListening();
  }
}

function stopAll(): void {
  stopListening();
  for (const controller of running) controller.abort();
  running.clear();
}

function stopListening(): void {
  for (const name of SIGNALS) process.off(name, stopAll);
}
