// Package verdict implements the leader's failure detector. It decides which nodes to verify, which
// are suspect, which have a running host but no agent, and which are lost. To verify a node, the
// leader and a few other nodes, called helpers, probe it.
//
// The detector is a pure state machine that depends only on the times and events passed to it, so
// it can be simulated cheaply. The caller runs the probes, confirms the quorum and commits the
// verdicts.
package verdict

import "time"

// Rules holds the state machine's timeouts and limits.
type Rules struct {
	Settle  time.Duration // longest time for which a new leader waits for streams before a verdict
	Connect time.Duration // time after Settle until a node without a stream is verified
	Verify  time.Duration // maximum duration of a verification
	Rounds  int           // consecutive unanswered verifications required; 2 tolerates a 500 ms stall
	Forget  time.Duration // lifetime of a report that is not repeated
	Grace   time.Duration // time for an agent to restart or reconnect
	Apart   time.Duration // time without a stream until a node is not ready, even if others reach it
	Alone   time.Duration // silence required for a verdict in a two-node cluster
	Burst   time.Duration // the circuit breaker's window, and the delay that it adds
	Batch   time.Duration // interval between batches while the breaker is tripped
	Late    time.Duration // if Step is called more than this after the deadline, the process has stalled
}

// Defaults returns the rules that were validated by measurement and simulation.
func Defaults() Rules {
	return Rules{
		Settle: time.Second, Connect: 2 * time.Second, Verify: 250 * time.Millisecond, Rounds: 2,
		Forget: 3 * time.Second, Grace: 30 * time.Second, Apart: 5 * time.Second, Alone: 3 * time.Second,
		Burst: 5 * time.Second, Batch: 2 * time.Second, Late: 150 * time.Millisecond,
	}
}

const (
	maxHelpers    = 3
	minReports    = 2
	resultTimeout = 2 * time.Second // a verification without a result is restarted after this time
	goneInterval  = 2 * time.Second // between verifications of a host whose agent is down
	slowInterval  = time.Second     // between verifications of a suspect while the breaker is tripped
	retryInterval = 500 * time.Millisecond
	maxBackoff    = 2 * time.Second // between verifications of a node that keeps answering
	helperBackoff = 5 * time.Second // how long to avoid a helper that did not answer
	repeatAfter   = 2 * time.Second // a verdict that is not committed is repeated after this time
	// The breaker trips when the number of suspects exceeds both minBurst and burstPercent percent
	// of the nodes.
	minBurst     = 3
	burstPercent = 15
)

// A State is the leader's verdict on a node.
type State int

// Node states. Suspicion is not a state, because it is reversible and is not stored.
const (
	OK   State = iota
	Gone       // the host is up, but the agent is not running or not connected
	Lost
)

// An Outcome is the result of a probe. The values match gossip.Outcome and the wire format.
type Outcome int

// Probe outcomes.
const (
	Unknown   Outcome = iota // not sent, or the helper did not answer
	Alive                    // the node's agent answered
	AgentGone                // only the kernel answered
	Silent                   // no answer
)

// A Node is a node's committed state.
type Node struct {
	Name  string
	State State
	Until time.Time // end of the grace period in state Gone
}

// An Event is an input to the Machine.
type Event interface{ event() }

// Term signals that this node is the leader and has applied the Raft barrier. It resets all earlier
// state.
type Term struct{}

// Members lists the committed state of all enrolled nodes, including this one.
type Members struct {
	Nodes []Node
	// Observers returns a node's observers in this node's view of the ring. It must use a snapshot,
	// so that its results never change.
	Observers func(node string) []string
}

// Report is an observer's report about a node. The observer is authenticated by its connection.
type Report struct {
	Reporter, Node string
	Epoch          uint64 // the node's boot epoch as known to the observer, or 0
	Cleared        bool   // the node's heartbeats have resumed
	MachineSilent  bool   // neither the agent nor its kernel answered the observer
	// Silent is the time since the observer's last heartbeat from the node, or 0 if it is unknown.
	Silent time.Duration
}

// StreamOpen signals that a node opened an authenticated stream to this leader.
type StreamOpen struct {
	Node  string
	Epoch uint64
}

// StreamClosed signals that a node's stream ended, for any reason.
type StreamClosed struct{ Node string }

// Probed is the result of a Verify.
type Probed struct {
	ID   uint64
	Self Outcome
	// Helpers holds each helper's Outcome. The entry is Unknown or absent if the helper did not
	// answer in time.
	Helpers map[string]Outcome
	Epoch   uint64 // boot epoch of the agent that answered, 0 if none did
	// Called is true if no datagram was answered but an RPC over TCP was.
	Called bool
	// Confirmed is true if a quorum confirmed this leader after the probes started.
	Confirmed bool
}

// Answered signals that a node's agent has answered a probe that no Verify requested. A lost node
// whose stream is open is then verified at once.
type Answered struct{ Node string }

// Tick signals that the deadline has passed.
type Tick struct{}

func (Term) event()         {}
func (Members) event()      {}
func (Report) event()       {}
func (StreamOpen) event()   {}
func (StreamClosed) event() {}
func (Probed) event()       {}
func (Answered) event()     {}
func (Tick) event()         {}

// An Action is an output of the Machine.
type Action interface{ action() }

// Verify asks the caller to probe a node from this node and from the helpers in parallel, and to
// confirm the quorum meanwhile. The caller must answer with Probed within two seconds.
type Verify struct {
	ID      uint64
	Node    string
	Helpers []string
}

// Suspect reports that a node is being verified because its observers have stopped receiving its
// heartbeats.
type Suspect struct{ Node string }

// Clear withdraws a Suspect.
type Clear struct{ Node string }

// GoneUntil reports that a node's agent is down but its host is up. The node's Pods keep running,
// and the agent must return by Until. This action withdraws an earlier Suspect.
type GoneUntil struct {
	Node  string
	Until time.Time
	// Apart is true if the agent is running but has no stream to this leader.
	Apart bool
}

// Unheard reports that a node's agent answers RPCs but the node's observers receive no datagrams
// from it. This action withdraws an earlier Suspect.
type Unheard struct{ Node string }

// Yield reports that most nodes have no stream to this leader, although their agents answer probes
// from other nodes. One of the nodes in To should take over leadership.
type Yield struct{ To []string }

// Declare reports that a node is lost. The caller must commit the verdict and replace the node's
// Pods.
type Declare struct {
	Node     string
	Evidence Evidence
}

// Return reports that a node in state Gone or Lost is back.
type Return struct{ Node string }

// Slow reports that so many nodes became suspect at once that the leader itself may be at fault.
// Verdicts are delayed until Until, and then come in batches of at most Batch.
type Slow struct {
	Suspects, Batch int
	Until           time.Time
}

// SlowOver reports that the delay announced by Slow has ended, because no verdicts are pending.
type SlowOver struct{}

// Distrust reports that a node is flapping and must get no new Pods until Until.
type Distrust struct {
	Node  string
	Until time.Time
}

// Trust withdraws a Distrust.
type Trust struct{ Node string }

func (Verify) action()    {}
func (Suspect) action()   {}
func (Clear) action()     {}
func (GoneUntil) action() {}
func (Unheard) action()   {}
func (Yield) action()     {}
func (Declare) action()   {}
func (Return) action()    {}
func (Slow) action()      {}
func (SlowOver) action()  {}
func (Distrust) action()  {}
func (Trust) action()     {}

// Evidence explains why a node was declared lost.
type Evidence struct {
	Why          string    // one-line explanation for the user
	Since        time.Time // when the suspicion began
	LastHeard    time.Time // the node's last sign of life; zero if unknown
	Reporters    []string  // observers that stopped receiving the node's heartbeats
	StreamClosed bool
	Silent       []string // helpers that got no answer in the last verification
	Rounds       int      // consecutive unanswered verifications
}
