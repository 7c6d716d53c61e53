//go:build !linux

package lockstep

import "time"

// instant is a reading of the clock that counts leases. The monotonic clock may stop while the machine is suspended,
// and the wall clock may be set back, so whichever has advanced more counts.
type instant struct{ at time.Time }

func now() instant {
	return instant{time.Now()}
}

func (i instant) elapsed() time.Duration {
	monotonic, wall := time.Since(i.at), time.Since(i.at.Round(0))
	if wall > monotonic {
		return wall
	}
	return monotonic
}
