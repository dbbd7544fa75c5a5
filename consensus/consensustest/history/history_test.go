package history

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

// op is an operation in a test history, with its start and end times. An end of 0 means that the
// outcome is unknown.
type op struct {
	begin, end int64
	in         Request
	out        Response
}

func checkOps(ops []op) error {
	var r Registers
	for _, o := range ops {
		r.now = o.end - 1
		if o.end == 0 {
			o.out.Outcome = Unknown
		}
		r.End(int(o.begin), o.begin, o.in, o.out)
	}
	return r.Check(10 * time.Second)
}

func write(begin, end int64, value string) op {
	return op{begin, end, Request{Key: "k", Kind: Write, Value: value}, Response{}}
}

func writeIf(begin, end int64, old, value string) op {
	return op{begin, end, Request{Key: "k", Kind: Write, Value: value, Expect: old, Conditional: true}, Response{}}
}

func rejected(o op) op { o.out.Outcome = Rejected; return o }

func read(begin, end int64, value string) op {
	return op{begin, end, Request{Key: "k", Kind: Read}, Response{Value: value}}
}

func remove(begin, end int64) op { return op{begin, end, Request{Key: "k", Kind: Delete}, Response{}} }

func TestRegisters(t *testing.T) {
	tests := map[string]struct {
		ops          []op
		linearizable bool
	}{
		"nothing":                                    {nil, true},
		"sequential":                                 {[]op{write(1, 2, "a"), read(3, 4, "a"), write(5, 6, "b"), read(7, 8, "b")}, true},
		"stale read":                                 {[]op{write(1, 2, "a"), write(3, 4, "b"), read(5, 6, "a")}, false},
		"read concurrent with a write":               {[]op{write(1, 2, "a"), write(3, 6, "b"), read(4, 5, "a")}, true},
		"read of a value never written":              {[]op{write(1, 2, "a"), read(3, 4, "x")}, false},
		"non-monotonic reads":                        {[]op{write(1, 2, "a"), write(3, 10, "b"), read(4, 5, "b"), read(6, 7, "a")}, false},
		"lost acknowledged write":                    {[]op{write(1, 2, "a"), read(3, 4, Absent)}, false},
		"unknown write applied":                      {[]op{write(1, 0, "a"), read(3, 4, "a")}, true},
		"unknown write not applied":                  {[]op{write(1, 0, "a"), read(3, 4, Absent)}, true},
		"unknown write applied late":                 {[]op{write(1, 0, "a"), read(3, 4, Absent), read(5, 6, "a")}, true},
		"unknown write rolled back":                  {[]op{write(1, 0, "a"), read(3, 4, "a"), read(5, 6, Absent)}, false},
		"conditional write matches":                  {[]op{write(1, 2, "a"), writeIf(3, 4, "a", "b"), read(5, 6, "b")}, true},
		"conditional write applied despite mismatch": {[]op{write(1, 2, "a"), writeIf(3, 4, "x", "b")}, false},
		"correctly rejected":                         {[]op{write(1, 2, "a"), rejected(writeIf(3, 4, "x", "b")), read(5, 6, "a")}, true},
		"incorrectly rejected":                       {[]op{write(1, 2, "a"), rejected(writeIf(3, 4, "a", "b"))}, false},
		"two conflicting writes both applied":        {[]op{write(1, 2, "a"), writeIf(3, 6, "a", "b"), writeIf(4, 5, "a", "c")}, false},
		"one of two conflicting writes rejected":     {[]op{write(1, 2, "a"), writeIf(3, 6, "a", "b"), rejected(writeIf(4, 5, "a", "c"))}, true},
		"created once":                               {[]op{writeIf(1, 4, Absent, "a"), rejected(writeIf(2, 3, Absent, "b")), read(5, 6, "a")}, true},
		"unknown mismatched write not applied":       {[]op{write(1, 2, "a"), writeIf(3, 0, "x", "b"), read(5, 6, "a")}, true},
		"unknown mismatched write applied":           {[]op{write(1, 2, "a"), writeIf(3, 0, "x", "b"), read(5, 6, "b")}, false},
		"deleted":                                    {[]op{write(1, 2, "a"), remove(3, 4), read(5, 6, Absent)}, true},
		"read after delete":                          {[]op{write(1, 2, "a"), remove(3, 4), read(5, 6, "a")}, false},
		"unknown delete applied late":                {[]op{write(1, 2, "a"), remove(3, 0), read(5, 6, "a"), read(7, 8, Absent)}, true},
		"unknown delete rolled back":                 {[]op{write(1, 2, "a"), remove(3, 0), read(5, 6, Absent), read(7, 8, "a")}, false},
		"unknown read is ignored":                    {[]op{write(1, 2, "a"), read(3, 0, "x")}, true},
		"keys are independent":                       {[]op{write(1, 2, "a"), {3, 4, Request{Key: "other", Kind: Read}, Response{}}}, true},
		"violation on a second key":                  {[]op{write(1, 2, "a"), {3, 4, Request{Key: "other", Kind: Read}, Response{Value: "a"}}}, false},
		"read before the write began":                {[]op{read(1, 2, "a"), write(3, 4, "a")}, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if err := checkOps(tt.ops); (err == nil) != tt.linearizable {
				t.Errorf("Check = %v, want linearizable = %v", err, tt.linearizable)
			}
		})
	}
}

func key(name string) state.Key { return state.Key{Kind: "Pod", Name: name} }

func row(name string, version uint64) *state.Row {
	return &state.Row{Key: key(name), Version: version, Body: []byte(name)}
}

func put(index uint64, rows ...*state.Row) state.Batch {
	return state.Batch{Index: index, StoreID: "e", Puts: rows}
}

func reset(b state.Batch) state.Batch { b.Reset = true; return b }

func del(index uint64, names ...string) state.Batch {
	b := state.Batch{Index: index, StoreID: "e"}
	for _, n := range names {
		b.Deletes = append(b.Deletes, key(n))
	}
	return b
}

func TestStream(t *testing.T) {
	initial := reset(put(5, row("a", 3), row("b", 5)))
	reconnect := state.Batch{Index: 1 << 40} // marks a reconnection
	tests := map[string]struct {
		batches []state.Batch
		end     []*state.Row
		want    string // substring of the error; "" for none
	}{
		"valid":                        {[]state.Batch{initial, put(6, row("a", 6)), del(8, "b")}, []*state.Row{row("a", 6)}, ""},
		"empty step":                   {[]state.Batch{initial, put(6)}, []*state.Row{row("a", 3), row("b", 5)}, ""},
		"coalesced changes":            {[]state.Batch{initial, put(9, row("a", 8), row("b", 7))}, []*state.Row{row("a", 8), row("b", 7)}, ""},
		"resumed":                      {[]state.Batch{initial, reconnect, put(5), put(6, row("a", 6))}, []*state.Row{row("a", 6), row("b", 5)}, ""},
		"resumed with a reset":         {[]state.Batch{initial, reconnect, reset(put(9, row("a", 3)))}, []*state.Row{row("a", 3)}, ""},
		"no initial snapshot":          {[]state.Batch{put(6, row("a", 6))}, nil, "missing initial snapshot"},
		"decreasing index":             {[]state.Batch{initial, put(4)}, nil, "index decreased"},
		"repeated index":               {[]state.Batch{initial, put(6), put(6)}, nil, "twice"},
		"new store ID without a reset": {[]state.Batch{initial, {Index: 6, StoreID: "f"}}, nil, "store ID changed"},
		"late change":                  {[]state.Batch{initial, put(7, row("b", 7)), put(8, row("a", 6))}, nil, "sent late"},
		"change from the future":       {[]state.Batch{initial, put(7, row("b", 8))}, nil, "has version 8"},
		"decreasing row version":       {[]state.Batch{initial, put(9, row("a", 9)), {Index: 10, StoreID: "e", Puts: []*state.Row{row("a", 7)}}}, nil, "sent late"},
		"delete of a missing row":      {[]state.Batch{initial, del(6, "x")}, nil, "did not exist"},
		"partial step":                 {[]state.Batch{initial, {Index: 6, StoreID: "e", More: true}}, nil, "incomplete step"},
		"missed update":                {[]state.Batch{initial, put(7)}, []*state.Row{row("a", 6), row("b", 5)}, "at version 3"},
		"missed create":                {[]state.Batch{initial}, []*state.Row{row("a", 3), row("b", 5), row("c", 4)}, "never received"},
		"missed delete":                {[]state.Batch{initial, put(9)}, []*state.Row{row("a", 3)}, "still has"},
		"reset contains a deleted row": {[]state.Batch{initial, reconnect, reset(put(9, row("a", 3), row("b", 5)))}, []*state.Row{row("a", 3)}, "still has"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := NewStream("s", nil)
			var got []string
			for _, b := range tt.batches {
				if b.Index == reconnect.Index {
					s.Resume()
				} else if err := s.Observe(b); err != nil {
					got = append(got, err.Error())
				}
			}
			if tt.end != nil {
				if err := s.Equal(tt.end); err != nil {
					got = append(got, err.Error())
				}
			}
			all := strings.Join(got, "; ")
			if tt.want == "" && all != "" || !strings.Contains(all, tt.want) {
				t.Errorf("got %q, want %q", all, tt.want)
			}
		})
	}
}

func TestAgreementDetectsDivergence(t *testing.T) {
	a := NewAgreement()
	one, two, other := NewStream("one", a), NewStream("two", a), NewStream("other", a)
	for _, s := range []*Stream{one, two} {
		if err := s.Observe(reset(put(5, row("a", 3)))); err != nil {
			t.Error(err)
		}
	}
	if err := one.Observe(put(7, row("b", 6))); err != nil {
		t.Error(err)
	}
	if err := two.Observe(put(7)); err == nil || !strings.Contains(err.Error(), "differ at index 7") {
		t.Errorf("Observe with a lost event = %v, want a mismatch", err)
	}
	if err := other.Observe(state.Batch{Index: 7, StoreID: "f", Reset: true}); err != nil {
		t.Errorf("a different store ID may have different rows, but got %v", err)
	}
	if a.Len() != 3 {
		t.Errorf("compared %d positions, want 3", a.Len())
	}
}
