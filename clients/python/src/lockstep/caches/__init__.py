"""The parts of `lockstep.cache`."""
