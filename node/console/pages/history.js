// The last minutes of some numbers, for a chart. Nothing is stored: longer histories are for Prometheus.

/** How far back a history reaches. */
const SPAN_MS = 300_000;
/** A sample that comes sooner is the last one again. With the span, this bounds a history. */
const STEP_MS = 1_000;

/** The samples, oldest first, with one more: `{ at, values }`. A value that is not known is `null`. */
export function remember(samples, sample) {
  if (sample.at - samples.at(-1)?.at < STEP_MS) return samples;
  return [...samples.filter(({ at }) => sample.at - at <= SPAN_MS), sample];
}

/** How much counters grew in a second. One that falls, as after a restart, leaves a gap. */
export const perSecond = (samples) =>
  samples.slice(1).map(({ at, values }, place) => {
    const before = samples[place];
    const rate = (late, early) => (late === null || early === null || late < early ? null : ((late - early) * 1000) / (at - before.at));
    return { at, values: values.map((value, line) => rate(value, before.values[line])) };
  });
