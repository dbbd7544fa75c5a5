package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// modelDepth is the length of the event sequences. Every sequence is run against both the store and
// its model, a plain map.
const modelDepth = 4

type modelRow struct {
	version uint64
	node    string
}

type modelState struct {
	store  *Store
	mirror *Store // follows the Pods of n1
	saved  []byte

	model      map[string]modelRow
	savedModel map[string]modelRow
	epochs     int
}

// modelEvents are the possible events. Each returns a description of a failure, or "".
var modelEvents = map[string]func(*testing.T, *modelState) string{
	"put a on n1":     func(_ *testing.T, w *modelState) string { return w.put("a", "n1", nil) },
	"put a on n2":     func(_ *testing.T, w *modelState) string { return w.put("a", "n2", nil) },
	"create b on n1":  func(_ *testing.T, w *modelState) string { zero := uint64(0); return w.put("b", "n1", &zero) },
	"move a by cas":   func(_ *testing.T, w *modelState) string { v := w.model["a"].version; return w.put("a", "n2", &v) },
	"stale put a":     func(_ *testing.T, w *modelState) string { v := w.model["a"].version + 7; return w.put("a", "n1", &v) },
	"delete a":        func(_ *testing.T, w *modelState) string { return w.delete("a") },
	"follow":          func(t *testing.T, w *modelState) string { return w.follow(t) },
	"save":            func(t *testing.T, w *modelState) string { return w.save(t) },
	"restore, reform": func(_ *testing.T, w *modelState) string { return w.restore() },
}

func (w *modelState) put(name, node string, expect *uint64) string {
	op := put(pod(name), "", "node="+node)
	op.Expect = expect
	index := w.store.Index() + 1
	err := w.store.Apply(index, txn(op))
	version := w.model[name].version
	if conflict := expect != nil && *expect != version; conflict != (err != nil) {
		return fmt.Sprintf("put %s at version %d = %v, want conflict = %t", name, version, err, conflict)
	} else if !conflict {
		w.model[name] = modelRow{index, node}
	}
	return ""
}

func (w *modelState) delete(name string) string {
	if err := w.store.Apply(w.store.Index()+1, txn(del(pod(name)))); err != nil {
		return err.Error()
	}
	delete(w.model, name)
	return ""
}

func (w *modelState) follow(t *testing.T) string {
	catchUp(t, w.mirror, w.store, Selector{Kind: "Pod", Index: "node=n1"})
	want := maps.Clone(w.model)
	maps.DeleteFunc(want, func(_ string, r modelRow) bool { return r.node != "n1" })
	return compare("mirror", w.mirror, want)
}

func (w *modelState) save(t *testing.T) string {
	w.saved = dump(t, w.store)
	w.savedModel = maps.Clone(w.model)
	return ""
}

func (w *modelState) restore() string {
	if w.saved == nil {
		return ""
	}
	if err := w.store.Restore(bytes.NewReader(w.saved)); err != nil {
		return err.Error()
	}
	w.model = maps.Clone(w.savedModel)
	w.epochs++
	w.store.ApplyEntry(w.store.Index()+1, &logv1.Entry{Epoch: fmt.Sprint(w.epochs)})
	return ""
}

func compare(what string, s *Store, want map[string]modelRow) string {
	got := make(map[string]modelRow)
	for _, row := range s.List("Pod", "", "") {
		got[row.Key.Name] = modelRow{row.Version, row.Index[0][len("node="):]}
	}
	if !maps.Equal(got, want) {
		return fmt.Sprintf("%s has %v, want %v", what, got, want)
	}
	return ""
}

func TestStoreMatchesModel(t *testing.T) {
	names := slices.Sorted(maps.Keys(modelEvents))
	for _, ringBytes := range []int{0, 16 << 20} { // always reset, never reset
		sequence := make([]string, 0, modelDepth)
		var try func()
		try = func() {
			if len(sequence) == modelDepth {
				playModel(t, ringBytes, append(slices.Clone(sequence), "follow"))
				return
			}
			for _, name := range names {
				if t.Failed() {
					return
				}
				sequence = append(sequence, name)
				try()
				sequence = sequence[:len(sequence)-1]
			}
		}
		try()
	}
}

func playModel(t *testing.T, ringBytes int, sequence []string) {
	w := &modelState{store: New(RingBytes(ringBytes)), mirror: New(), model: make(map[string]modelRow)}
	for i, name := range sequence {
		failure := modelEvents[name](t, w)
		if failure == "" {
			failure = compare("store", w.store, w.model)
		}
		if failure != "" {
			t.Fatalf("ring of %d bytes, after %q: %s", ringBytes, sequence[:i+1], failure)
		}
	}
}
