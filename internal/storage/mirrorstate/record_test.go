package mirrorstate

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// serving returns a record whose primary is a. The mirror b is in sync, and c is not.
func serving() Record {
	return Record{
		Generation: 1, Revision: 7, Epoch: 3, Primary: "a", Term: "t", Size: MinSize, Formatted: true,
		Members: []Member{
			{Image: "a", Node: "n1", InSync: true, Started: Start{Epoch: 3, ID: "x"}},
			{Image: "b", Node: "n2", InSync: true},
			{Image: "c", Node: "n3", Started: Start{Epoch: 1, ID: "y"}},
		},
	}
}

func TestTransitions(t *testing.T) {
	t.Parallel()
	accept := func(term string, inSync ...string) func(Record) Record {
		return func(r Record) Record {
			r, _ = r.Accept("n1", Proposal{Generation: 1, Revision: 7, Term: term, InSync: inSync})
			return r
		}
	}
	move := func(change func(Record, string) (Record, bool), image string) func(Record) Record {
		return func(r Record) Record {
			next, ok := change(r, image)
			if ok != next.After(r) {
				t.Errorf("moving to %s returned %v with %+v", image, ok, next)
			}
			return next
		}
	}
	newID := func() string { return "new" }
	for name, tc := range map[string]struct {
		change func(Record) Record
		want   func(*Record) // nil if the record must not change
	}{
		"the primary changes the set": {accept("t", "a", "c"), func(r *Record) {
			r.Members[1].InSync = false
			r.Members[2].InSync = true
		}},
		"the primary starts again": {accept("u", "a", "b"), func(r *Record) {
			r.Epoch = 4
			r.Term = "u"
		}},
		"promote": {move(Record.Promote, "b"), func(r *Record) {
			r.Epoch = 4
			r.Primary = "b"
			r.Term = ""
			r.Lost = "a"
		}},
		"promote a stale copy":     {move(Record.Promote, "c"), nil},
		"promote the primary":      {move(Record.Promote, "a"), nil},
		"promote an unknown image": {move(Record.Promote, ""), nil},
		"hand over": {move(Record.HandOver, "b"), func(r *Record) {
			r.Epoch = 4
			r.Primary = "b"
			r.Term = ""
			r.Released = true
		}},
		"hand over to a stale copy": {move(Record.HandOver, "c"), nil},
		"force": {func(r Record) Record { return r.Force("c", newID) }, func(r *Record) {
			r.Epoch = 4
			r.Primary = "c"
			r.Term = ""
			r.Members = []Member{{Image: "new", Node: "n1"}, {Image: "new", Node: "n2"}, {Image: "c", Node: "n3", InSync: true}}
		}},
		"force an unknown image": {func(r Record) Record { return r.Force("d", newID) }, nil},
		"add":                    {func(r Record) Record { return r.Add("d", "n4") }, func(r *Record) { r.Members = append(r.Members, Member{Image: "d", Node: "n4"}) }},
		"add a node twice":       {func(r Record) Record { return r.Add("d", "n2") }, nil},
		"add an image twice":     {func(r Record) Record { return r.Add("b", "n4") }, nil},
		"remove":                 {func(r Record) Record { return r.Remove("b") }, func(r *Record) { r.Members = slices.Delete(r.Members, 1, 2) }},
		"remove the primary":     {func(r Record) Record { return r.Remove("a") }, func(*Record) {}},
		"grow":                   {func(r Record) Record { return r.Grow(2 * MinSize) }, func(r *Record) { r.Size = 2 * MinSize }},
		"shrink":                 {func(r Record) Record { return r.Grow(1) }, nil},
		"confirm":                {func(r Record) Record { return r.Confirm(2) }, func(r *Record) { r.Generation = 2 }},
	} {
		before, want := serving(), serving()
		if tc.want != nil {
			want.Revision++
			tc.want(&want)
		}
		if diff := cmp.Diff(want, tc.change(before)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
		if !cmp.Equal(before, serving()) {
			t.Errorf("%s modified the original", name)
		}
	}
}

func TestAcceptRejectsProposals(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node     string
		proposal Proposal
		want     error
	}{
		"old revision":        {"n1", Proposal{Generation: 1, Revision: 6, Term: "t", InSync: []string{"a"}}, ErrConflict},
		"old generation":      {"n1", Proposal{Revision: 7, Term: "t", InSync: []string{"a"}}, ErrConflict},
		"from a mirror":       {"n2", Proposal{Generation: 1, Revision: 7, Term: "t", InSync: []string{"a", "b"}}, ErrInvalid},
		"without a term":      {"n1", Proposal{Generation: 1, Revision: 7, InSync: []string{"a"}}, ErrInvalid},
		"without the primary": {"n1", Proposal{Generation: 1, Revision: 7, Term: "t", InSync: []string{"b"}}, ErrInvalid},
	} {
		if got, err := serving().Accept(tc.node, tc.proposal); !errors.Is(err, tc.want) || !cmp.Equal(got, serving()) {
			t.Errorf("%s: got %+v, %v; want no change and %v", name, got, err, tc.want)
		}
	}
}

func TestReleaseCoversOneMove(t *testing.T) {
	t.Parallel()
	moved, _ := serving().HandOver("b")
	promoted, _ := moved.Promote("a")
	started, err := moved.Accept("n2", Proposal{Generation: 1, Revision: moved.Revision, Term: "u", InSync: moved.InSync()})
	if promoted.Released || started.Released || err != nil {
		t.Errorf("after a promotion: %+v; after a start: %+v, %v", promoted, started, err)
	}
}

func TestOnlyNewEpochRecordsStart(t *testing.T) {
	t.Parallel()
	for term, want := range map[string]Start{"t": {Epoch: 3, ID: "x"}, "u": {Epoch: 4, ID: "z"}} {
		before := serving()
		got, err := before.Accept("n1", Proposal{Generation: 1, Revision: 7, Term: term, InSync: []string{"a"}, StartID: "z"})
		if err != nil || got.Member("a").Started != want || got.Member("b").Started != (Start{}) {
			t.Errorf("term %s: got %+v, %v; want only the primary to have %+v", term, got, err, want)
		}
		if !cmp.Equal(before, serving()) {
			t.Errorf("term %s: the original was modified", term)
		}
	}
}

func TestIsForced(t *testing.T) {
	t.Parallel()
	forced := serving().Force("a", func() string { return "new" })
	for _, r := range []Record{forced, forced.Add("d", "n4").Grow(2 * MinSize).Confirm(2)} {
		if !r.IsForced() {
			t.Errorf("%+v is not forced", r)
		}
	}

	promoted, _ := serving().Promote("b")
	moved, _ := serving().HandOver("b")
	started, _ := forced.Accept("n1", Proposal{Generation: 1, Revision: forced.Revision, Term: "u", InSync: []string{"a"}})
	created := New(0, MinSize, Member{Image: "a", Node: "n1"})
	for _, r := range []Record{created, serving(), promoted, promoted.Remove("a"), moved, started} {
		if r.IsForced() {
			t.Errorf("%+v is forced", r)
		}
	}
}

func TestLaterGenerationIsNewer(t *testing.T) {
	t.Parallel()
	old := serving()
	recovered := Record{Generation: 2, Revision: 1}
	if !recovered.After(old) || old.After(recovered) || old.After(old) {
		t.Error("records are not ordered by generation first")
	}
}
