package gossip

import (
	"math"
	"time"
)

const (
	// strainAllowance is the strain that has no effect, and the most that one pause adds. A single
	// pause of any length therefore does not slow the detection of failures.
	strainAllowance = 750 * time.Millisecond
	// strainHalfLife is the running time in which the strain halves.
	strainHalfLife = 5 * time.Second
	maxSlack       = 5 * time.Second
)

// strain is a decaying sum of this process's recent pauses. A process that is short of CPU reads
// heartbeats late, and cannot distinguish a failed peer from its own delay.
type strain struct {
	sum time.Duration
	at  time.Time // when sum was last updated
}

// advance records the passing of time, of which this process was paused for the last part.
func (s *strain) advance(now time.Time, paused time.Duration) {
	if ran := now.Sub(s.at) - paused; s.sum > 0 && ran > 0 {
		s.sum = time.Duration(float64(s.sum) * math.Exp2(-ran.Seconds()/strainHalfLife.Seconds()))
	}
	s.sum = min(s.sum+min(paused, strainAllowance), strainAllowance+maxSlack)
	s.at = now
}

// slack returns how much longer than usual a peer may be silent.
func (s *strain) slack() time.Duration { return max(s.sum-strainAllowance, 0) }

// Overloaded reports whether this process has recently been paused again and again, usually for
// lack of CPU. Work that can wait should wait until that is over.
func (g *Gossip) Overloaded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.detector.strain.slack() > 0
}
