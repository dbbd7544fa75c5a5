// Package history checks the consistency of what a cluster's clients observed. Registers records
// reads, writes and deletes, some with unknown outcome, and uses porcupine to check that they are
// linearizable (Herlihy and Wing 1990). Stream checks the batches that one follower received, and
// Agreement checks that all followers saw the same state.
package history

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the type of a request.
type Kind int

// Request kinds.
const (
	Read Kind = iota
	Write
	Delete
)

// Absent is the value of an object that does not exist. It must not be written.
const Absent = ""

// Request is an operation on the object at Key. All writes in a history must have distinct values.
type Request struct {
	Key  string
	Kind Kind
	// Value is the value to write.
	Value string
	// If Conditional is set, a write or delete is rejected unless the object's value is Expect.
	Expect      string
	Conditional bool
}

// Outcome is the result of a request.
type Outcome int

// Request outcomes. A request that definitely had no effect need not be recorded.
const (
	Done     Outcome = iota
	Rejected         // the precondition did not hold
	Unknown          // may have taken effect, may do so later, or may never
)

// Response is the outcome of a request and, for a read, the value.
type Response struct {
	Outcome Outcome
	Value   string
}

// Registers is a history of requests. It is safe for concurrent use. The zero value is an empty
// history.
type Registers struct {
	mu  sync.Mutex
	now int64
	ops []porcupine.Operation
}

// Begin returns the start time for a request that is about to be made. Time is a counter, because
// many events share an instant in virtual time.
func (r *Registers) Begin() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now++
	return r.now
}

// End records the response to the request that began at start.
func (r *Registers) End(client int, start int64, in Request, out Response) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now++
	op := porcupine.Operation{ClientId: client, Input: in, Call: start, Output: out, Return: r.now}
	if out.Outcome == Unknown {
		if in.Kind == Read {
			return
		}
		op.Return = math.MaxInt64
	}
	r.ops = append(r.ops, op)
}

// Len returns the number of recorded requests.
func (r *Registers) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.ops)
}

// ErrTooLong means that the check did not finish in time.
var ErrTooLong = errors.New("linearizability check timed out")

// Check returns nil if the history is linearizable. It returns ErrTooLong after timeout of real
// time.
func (r *Registers) Check(timeout time.Duration) error {
	r.mu.Lock()
	ops := slices.Clone(r.ops)
	r.mu.Unlock()
	byKey := map[string][]porcupine.Operation{}
	for _, op := range ops {
		key := request(op.Input).Key
		byKey[key] = append(byKey[key], op)
	}
	end := time.Now().Add(timeout)
	for key, ops := range byKey {
		switch porcupine.CheckOperationsTimeout(model, ops, max(time.Until(end), time.Millisecond)) {
		case porcupine.Illegal:
			return fmt.Errorf("%d requests for %q are not linearizable:\n%s", len(ops), key, formatOps(ops))
		case porcupine.Unknown:
			return fmt.Errorf("%d requests for %q: %w", len(ops), key, ErrTooLong)
		}
	}
	return nil
}

func request(in any) Request    { return in.(Request) }
func response(out any) Response { return out.(Response) }

// model describes one object, whose state is its value.
var model = porcupine.Model{
	Init: func() any { return Absent },
	Step: func(state, input, output any) (bool, any) {
		in := request(input)
		out := response(output)
		if in.Kind == Read {
			return out.Value == state, state
		}
		matches := !in.Conditional || in.Expect == state
		switch {
		case out.Outcome == Rejected:
			return !matches, state
		case !matches:
			return out.Outcome == Unknown, state // rejected, but the client got no response
		case in.Kind == Delete:
			return true, Absent
		default:
			return true, in.Value
		}
	},
	Equal: func(a, b any) bool { return a == b },
}

// formatOps formats the last 60 requests for a failure message.
func formatOps(ops []porcupine.Operation) string {
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	if len(ops) > 60 {
		ops = ops[len(ops)-60:]
	}
	var out strings.Builder
	for _, op := range ops {
		in := request(op.Input)
		got := response(op.Output)
		end := fmt.Sprint(op.Return)
		if got.Outcome == Unknown {
			end = "?"
		}
		fmt.Fprintf(&out, "  %d-%s client %d: ", op.Call, end, op.ClientId)
		switch in.Kind {
		case Read:
			fmt.Fprintf(&out, "read %q", got.Value)
		case Write:
			fmt.Fprintf(&out, "write %q", in.Value)
		case Delete:
			fmt.Fprint(&out, "delete")
		}
		if in.Conditional {
			fmt.Fprintf(&out, " if %q", in.Expect)
		}
		fmt.Fprintln(&out, [...]string{"", ": rejected", ": outcome unknown"}[got.Outcome])
	}
	return out.String()
}
