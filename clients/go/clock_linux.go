package lockstep

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7

// instant is a reading of the clock that counts leases. Go's monotonic clock stops while the machine is suspended, and
// a machine that wakes up after an hour would take its locks as held. CLOCK_BOOTTIME keeps counting.
type instant time.Duration

func now() instant {
	var reading syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&reading)), 0)
	if errno != 0 {
		// No lease could be trusted. Every kernel that Go supports has this clock.
		panic("lockstep: cannot read CLOCK_BOOTTIME: " + errno.Error())
	}
	return instant(reading.Nano())
}

func (i instant) elapsed() time.Duration {
	return time.Duration(now() - i)
}
