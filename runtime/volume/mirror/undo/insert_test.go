package undo_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// takeAt takes a snapshot whose time is the given number of seconds.
func (v *volume) takeAt(id string, seconds int) {
	v.must(v.store.Take(undo.Info{ID: id, Time: time.Unix(int64(seconds), 0), Size: int64(len(v.content))}))
	v.snapshots[id] = bytes.Clone(v.content)
}

// resync writes only the blocks in which the volume differs from another.
func (v *volume) resync(from *volume) {
	v.grow(len(from.content) - len(v.content))
	for off := 0; off < len(v.content); off += block {
		if v.content[off] != from.content[off] {
			v.write(from.content[off], off, block)
		}
	}
}

// receive adds all batches of another volume's snapshot to a new Insertion.
func (v *volume) receive(from *volume, id, base string) *undo.Insertion {
	delta, err := from.store.Delta(id, base)
	v.must(err)

	info, _ := from.store.Lookup(id)
	insertion, err := v.store.Insert(info, base)
	v.must(err)
	v.snapshots[id] = from.snapshots[id]

	for {
		batch, err := delta.Next()
		v.must(err)
		if len(batch) == 0 {
			return insertion
		}
		v.must(insertion.Add(batch))
	}
}

func finish(insertion *undo.Insertion) error {
	defer insertion.Close()
	for {
		if done, err := insertion.Finish(); done || err != nil {
			return err
		}
	}
}

func (v *volume) checkListed() {
	for _, id := range v.ids() {
		v.must(v.check(id))
	}
}

// TestInsertionKeepsAllSnapshots uses few values, so that blocks often change back, and clocks that
// disagree.
func TestInsertionKeepsAllSnapshots(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		writeAny := func(v *volume) {
			for range rapid.IntRange(0, 3).Draw(t, "writes") {
				number := rapid.IntRange(0, len(v.content)/block-1).Draw(t, "block")
				v.write(rapid.ByteRange(0, 2).Draw(t, "value"), number*block, block)
			}
		}

		sender := newVolume(t, 3*block)
		receiver := newVolume(t, 3*block)
		for i := range 6 {
			v := []*volume{sender, receiver}[i%2]
			sender.grow(rapid.IntRange(0, 1).Draw(t, "growth") * block)
			writeAny(v)
			v.takeAt(fmt.Sprint("s", i), rapid.IntRange(0, 9).Draw(t, "time"))
		}

		writeAny(sender)
		receiver.resync(sender)
		missing := sender.ids()
		sender.takeAt("base", 8)
		receiver.takeAt("base", 8)

		for _, id := range rapid.Permutation(missing).Draw(t, "order") {
			insertion := receiver.receive(sender, id, "base")
			writeAny(receiver)

			victim := rapid.SampledFrom(receiver.ids()).Draw(t, "deleted")
			deletes := victim != "base"
			if deletes {
				receiver.must(receiver.store.Delete(victim))
			}

			err := finish(insertion)
			if deletes && errors.Is(err, undo.ErrNotFound) {
				err = finish(receiver.receive(sender, id, "base"))
			}
			receiver.must(err, receiver.check(id))
			receiver.checkListed()
		}

		receiver.must(receiver.store.Delete("base"))
		writeAny(receiver)
		receiver.restart(receiver.disk.PowerOff)
		receiver.checkListed()

		receiver.mergeAll()
		receiver.checkListed()
		if len(receiver.lost) > 0 || len(receiver.undoFiles()) != len(receiver.ids()) {
			t.Fatalf("lost %v; the snapshots %v have the files %v", receiver.lost, receiver.ids(), receiver.undoFiles())
		}
	})
}

func TestOnlyFirstOfConcurrentInsertionsSucceeds(t *testing.T) {
	t.Parallel()
	sender := newVolume(t, block)
	sender.takeAt("a", 1)
	sender.write(1, 0, block)
	sender.takeAt("b", 2)
	sender.write(0, 0, block)
	sender.takeAt("base", 3)

	receiver := newVolume(t, block)
	receiver.takeAt("base", 3)
	first := receiver.receive(sender, "a", "base")
	second := receiver.receive(sender, "b", "base")

	receiver.must(finish(first))
	if err := finish(second); err == nil {
		t.Error("an insertion was listed after a snapshot that it has not shielded")
	}

	receiver.must(finish(receiver.receive(sender, "b", "base")))
	receiver.checkListed()
	if got := receiver.ids(); !slices.Equal(got, sender.ids()) {
		t.Errorf("the order is %v, want %v", got, sender.ids())
	}
}
