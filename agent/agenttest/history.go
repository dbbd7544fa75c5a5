package agenttest

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/anishathalye/porcupine"
)

// A history records register operations and their results. Operations are ordered by a counter,
// because many happen at the same virtual time.
type history struct {
	mu  sync.Mutex
	now int64
	ops []porcupine.Operation
}

// A request reads or writes a register. If expect is set, the write is a compare-and-swap.
type request struct {
	register string
	write    bool
	value    string
	expect   *string
}

// A response is the value read or the outcome of a write.
type response struct {
	value   string
	unknown bool // the write may or may not have happened
}

func (h *history) begin() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now++
	return h.now
}

// end records a response. A write with an unknown outcome may take effect at any later time.
func (h *history) end(client int, start int64, in request, out response) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now++
	op := porcupine.Operation{ClientId: client, Input: in, Call: start, Output: out, Return: h.now}
	if out.unknown {
		op.Return = math.MaxInt64
	}
	h.ops = append(h.ops, op)
}

// registers models independent registers, each of which holds the last value written.
var registers = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byRegister := map[string][]porcupine.Operation{}
		for _, op := range all {
			name := op.Input.(request).register
			byRegister[name] = append(byRegister[name], op)
		}
		return slices.Collect(maps.Values(byRegister))
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		in := input.(request)
		out := output.(response)
		switch {
		case !in.write:
			return out.value == state, state
		case in.expect == nil || *in.expect == state:
			return true, in.value
		}
		return out.unknown, state // the compare-and-swap failed, so it must not have been acknowledged
	},
}

// check returns an error if the history is not linearizable. It has no timeout, which would let a
// history pass unchecked on a busy machine.
func (h *history) check() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ops := bounded(h.ops); !porcupine.CheckOperations(registers, ops) {
		return fmt.Errorf("the history of %d reads and writes is not linearizable", len(ops))
	}
	return nil
}

// bounded gives each write with an unknown outcome an end time. Each value is written only once, so
// such a write took effect before the first response that shows its value. If no response shows the
// value, the write is dropped.
func bounded(ops []porcupine.Operation) []porcupine.Operation {
	type key struct{ register, value string }
	seen := map[key]int64{}
	observe := func(at key, when int64) {
		if first, ok := seen[at]; !ok || when < first {
			seen[at] = when
		}
	}
	for _, op := range ops {
		in := op.Input.(request)
		out := op.Output.(response)
		switch {
		case !in.write:
			observe(key{in.register, out.value}, op.Return)
		case in.expect != nil && !out.unknown:
			observe(key{in.register, *in.expect}, op.Return)
		}
	}
	var kept []porcupine.Operation
	for _, op := range ops {
		in := op.Input.(request)
		out := op.Output.(response)
		if in.write && out.unknown {
			first, observed := seen[key{in.register, in.value}]
			if !observed {
				continue
			}
			op.Return = max(first, op.Call+1)
		}
		kept = append(kept, op)
	}
	return kept
}
