package gossiptest

import (
	"iter"
	"math/rand/v2"
	"time"
)

// StallLengths are the pause durations used in false-alarm simulations. The first is shorter than
// the suspicion timeout, the second is longer than that timeout, and the third is longer than an
// election.
var StallLengths = []time.Duration{300 * time.Millisecond, 600 * time.Millisecond, 1500 * time.Millisecond}

// Stall is a pause of a process, as after SIGSTOP, during which its kernel keeps running.
type Stall struct {
	At   time.Duration // since the start of the simulation
	Node int           // from 0 to nodes-1
	For  time.Duration
}

// Stalls returns an endless sequence of stalls in time order. Each node stalls independently. The
// parameter every is the mean interval between one node's stalls, and each stall lasts for one of
// StallLengths. The same seed gives the same sequence.
func Stalls(seed uint64, nodes int, every time.Duration) iter.Seq[Stall] {
	return func(yield func(Stall) bool) {
		random := rand.New(rand.NewPCG(seed, 0x57a11))
		for at := time.Duration(0); ; {
			at += time.Duration(random.ExpFloat64() * float64(every) / float64(nodes))
			s := Stall{At: at, Node: random.IntN(nodes), For: StallLengths[random.IntN(len(StallLengths))]}
			if !yield(s) {
				return
			}
		}
	}
}
