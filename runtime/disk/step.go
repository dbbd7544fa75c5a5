package disk

import (
	"errors"
	"fmt"
	"syscall"
	"time"
)

// Thresholds for a disk's health.
const (
	hungThreshold       = 2 * time.Second        // a write in progress for this long is hung
	slowThreshold       = 250 * time.Millisecond // a write that took this long is slow
	fastThreshold       = 100 * time.Millisecond
	slowWriteLimit      = 3 // slow writes that mark the disk as slow
	fastWritesToRecover = 5 // consecutive fast writes after which the disk is no longer slow
)

// Kinds of problems, used as keys in the result of Problems.
const (
	Full     = "full"
	ReadOnly = "read-only"
	Failing  = "failing" // returns I/O errors
	Slow     = "slow"    // slow or hung
)

// A Write is the result of a completed write.
type Write struct {
	Took  time.Duration
	Err   error
	Touch bool // performed by Medium.Touch
}

// A Sample is an observation of a disk.
type Sample struct {
	Done     []Write       // writes completed since the previous sample
	Waiting  time.Duration // age of the oldest write in progress; 0 if there is none
	ReadOnly bool          // mounted read-only
	Free     uint64        // bytes
	Reserve  uint64        // size of the reserve in bytes; 0 if freed or never created
	Want     uint64        // desired size of the reserve in bytes; 0 disables it
}

// State is the health of a disk. Step returns a new State and does not modify the old one.
type State struct {
	full, readOnly, hung, slow bool
	failing                    string
	slowWrites, fastWrites     int // recent slow writes, and consecutive fast writes
}

// Actions are the operations that a disk needs now.
type Actions struct {
	FreeReserve   bool
	CreateReserve bool
	Probe         bool // write to the disk to check its health
	Touch         bool // a minimal write to a healthy disk; never set by Step
}

// Step computes a disk's new state from a sample. An unhealthy disk is probed until it recovers,
// because there may be no other writes to observe. A healthy disk is not probed; see ProbeWhile and
// TouchEvery.
func Step(s State, sample Sample) (State, Actions) {
	outOfSpace := false
	for _, w := range sample.Done {
		s = s.record(w)
		outOfSpace = outOfSpace || isNoSpace(w.Err)
	}
	blocked := sample.Waiting >= hungThreshold
	s.hung = s.hung || blocked
	s.readOnly = s.readOnly || sample.ReadOnly
	actions := Actions{FreeReserve: s.full && sample.Reserve > 0 && outOfSpace}
	switch {
	case actions.FreeReserve:
	case sample.Want > sample.Reserve && !outOfSpace && !s.readOnly && !blocked && sample.Free >= 2*(sample.Want-sample.Reserve):
		actions.CreateReserve = true
	case sample.Reserve >= sample.Want && !outOfSpace && len(sample.Done) > 0:
		s.full = false // the reserve is complete and a write succeeded
	}
	actions.Probe = s.unhealthy() && !blocked && !actions.CreateReserve
	return s, actions
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// record returns the state after one write.
func (s State) record(w Write) State {
	switch {
	case isNoSpace(w.Err):
		s.full = true
		return s
	case errors.Is(w.Err, syscall.EROFS):
		s.readOnly = true
		return s
	case w.Err != nil:
		var errno syscall.Errno
		if errors.As(w.Err, &errno) { // other errors do not come from the disk
			s.failing = errno.Error() // the same text for every file
		}
		return s
	}
	s.readOnly = false
	s.failing = ""
	s.hung = s.hung && w.Took >= hungThreshold // a write that returns after hanging is not a recovery
	switch {
	case w.Touch: // other programs may keep the disk busy, so a slow touch does not count
	case w.Took >= slowThreshold:
		s.slowWrites++
		s.fastWrites = 0
		s.slow = s.slow || s.slowWrites >= slowWriteLimit || w.Took >= hungThreshold
	case w.Took < fastThreshold:
		s.fastWrites++
		if s.fastWrites >= fastWritesToRecover {
			s.slow = false
			s.slowWrites = 0
			s.fastWrites = 0
		}
	default:
		s.fastWrites = 0
	}
	return s
}

func (s State) unhealthy() bool {
	return s.full || s.readOnly || s.hung || s.slow || s.failing != ""
}

// problems returns a message for each kind of problem. A message stays the same while the problem
// lasts, because every change is sent to all observers.
func (s State) problems(dir string) map[string]string {
	out := map[string]string{}
	if s.full {
		out[Full] = fmt.Sprintf("the disk holding %s is full", dir)
	}
	if s.readOnly {
		out[ReadOnly] = fmt.Sprintf("the disk holding %s is read-only", dir)
	}
	if s.failing != "" {
		out[Failing] = fmt.Sprintf("the disk holding %s is failing: %s", dir, s.failing)
	}
	switch {
	case s.hung:
		out[Slow] = fmt.Sprintf("the disk holding %s is not responding: a write has been blocked for at least %s", dir, hungThreshold)
	case s.slow:
		out[Slow] = fmt.Sprintf("the disk holding %s is slow: writes take at least %s", dir, slowThreshold)
	}
	return out
}
