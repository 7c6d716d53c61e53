/**
 * Locks, queues and a cache on a Lockstep cluster. Begin with {@link dev.lockstep.LockstepClient}.
 *
 * <p>The public classes only translate: each method is a {@code Call} of an operation of the Rust SDK, which renews
 * leases, retries and fails over. A wait without a limit throws {@code InterruptedException}. Other calls answer an
 * interrupt with {@link dev.lockstep.UnknownOutcomeException}, and those that release or settle ignore it.
 */
package dev.lockstep;
