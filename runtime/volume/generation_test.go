//go:build kernel

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A machine is a store whose volume v1 a test writes to.
type machine struct {
	*Store
	t    *testing.T
	pods int
}

func newMachine(t *testing.T) *machine {
	s, _ := open(t)
	return &machine{Store: s, t: t}
}

// write has a Pod of an owner write a word into the volume, and end.
func (m *machine) write(generation int64, word string) error {
	m.t.Helper()
	m.pods++
	pod := "p" + string(rune('a'+m.pods))
	at, err := m.Persistent(m.t.Context(), pod, "c.0", 0, Persistent{ID: "v1", New: generation == 1, Generation: generation}, "")
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(at, word), nil, 0o600), m.Remove(pod))
}

// words are the files of a folder.
func words(t *testing.T, dir string) (out string) {
	t.Helper()
	list, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		out += e.Name() + " "
	}
	return out
}

// copyTo sends the volume to another machine.
func (m *machine) copyTo(to *machine) error {
	owned, err := m.Owned()
	if err != nil {
		return err
	}
	_, err = to.Copies.CopyFrom(m.t.Context(), m.Copies, replication.Group{Members: []replication.Member{{ID: "v1", Generation: owned["v1"]}}})
	return err
}

func TestAVolumeGoesToAnotherMachineAndBack(t *testing.T) {
	a, b := newMachine(t), newMachine(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), a.Moved("v1", 1, time.Now())); err != nil {
		t.Fatal(err)
	}
	if err := b.write(2, "two"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := a.Yield(t.Context(), "v1", 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.write(1, "stray"); !errors.Is(err, ErrNoData) {
		t.Errorf("a Pod of the earlier owner gets the copy: %v", err)
	}
	if err := errors.Join(b.copyTo(a), b.Moved("v1", 2, time.Now())); err != nil {
		t.Fatal(err)
	}
	if err := a.write(3, "three"); err != nil {
		t.Fatal(err)
	}
	if got, want := words(t, a.persistent("v1", dataDir)), "one three two "; got != want {
		t.Errorf("after both ways there is %q, want %q", got, want)
	}
	if aside, err := a.Copies.Asides(); err != nil || len(aside) != 0 {
		t.Errorf("of a move nothing is to be set aside: %v, %v", aside, err)
	}
}

func TestWhatALostOwnerHasIsSetAside(t *testing.T) {
	a, b := newMachine(t), newMachine(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), a.Moved("v1", 1, time.Now()), a.write(1, "later")); err != nil {
		t.Fatal(err) // the move was taken back, and a Pod wrote again
	}
	if err := errors.Join(b.write(2, "two"), a.Yield(t.Context(), "v1", 2)); err != nil {
		t.Fatal(err)
	}
	aside, err := a.Copies.Asides()
	if err != nil || len(aside) != 1 || aside[0].Name != "owner-1" {
		t.Fatalf("there is %v, %v", aside, err)
	}
	if got, want := words(t, aside[0].Dir), "later one "; got != want {
		t.Errorf("set aside was %q, want %q", got, want)
	}
	if err := a.write(2, "x"); !errors.Is(err, ErrNoData) {
		t.Errorf("a Pod gets a volume where there is none: %v", err)
	}
}

func TestALaterOwnerThanTheClusterKnowsWins(t *testing.T) {
	a, b := newMachine(t), newMachine(t)
	if err := errors.Join(a.write(1, "one"), a.copyTo(b), b.write(4, "four")); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.Yield(t.Context(), "v1", 3), b.write(3, "three")); err != nil {
		t.Fatal(err) // the log was restored from a copy of the day before
	}
	owned, err := b.Owned()
	if err != nil || owned["v1"] != 4 {
		t.Errorf("it is of generation %v, %v", owned, err)
	}
	if got, want := words(t, b.persistent("v1", dataDir)), "four one three "; got != want {
		t.Errorf("there is %q, want %q", got, want)
	}
}

func TestAPodDoesNotGetWhatAnEarlierOwnerLeft(t *testing.T) {
	a, b := newMachine(t), newMachine(t)
	if err := a.write(1, "one"); err != nil {
		t.Fatal(err)
	}
	if err := a.write(3, "three"); !errors.Is(err, ErrNoData) {
		t.Errorf("without a copy it is mounted: %v", err)
	}
	if err := errors.Join(b.write(1, "other"), b.Copies.SetAside(t.Context(), "v1", "test"), a.copyTo(b)); err != nil {
		t.Fatal(err)
	}
	if err := b.write(2, "two"); err != nil {
		t.Fatal(err)
	}
	if got, want := words(t, b.persistent("v1", dataDir)), "one two "; got != want {
		t.Errorf("there is %q, want %q", got, want)
	}
}

func TestWhoHasAVolumeIsKnownByItsMounts(t *testing.T) {
	m := newMachine(t)
	for i, sub := range []string{"", "a/part"} {
		if _, err := m.Persistent(t.Context(), "p1", "c.0", i, Persistent{ID: "v1", New: true}, sub); err != nil {
			t.Fatal(err)
		}
		if mounted, err := m.Mounted("v1"); err != nil || !mounted {
			t.Errorf("with %q of it in a container: %v, %v", sub, mounted, err)
		}
		if mounted, err := m.Mounted("v"); err != nil || mounted {
			t.Errorf("another volume: %v, %v", mounted, err)
		}
		if err := m.Release("p1", "c.0"); err != nil {
			t.Fatal(err)
		}
		if mounted, err := m.Mounted("v1"); err != nil || mounted {
			t.Errorf("after its container: %v, %v", mounted, err)
		}
	}
}

func TestWhatWasSetAsideGoesOnAsTheVolume(t *testing.T) {
	m := newMachine(t)
	began := time.Now().Add(-time.Second)
	if err := errors.Join(m.write(1, "one"), m.Yield(t.Context(), "v1", 2)); err != nil {
		t.Fatal(err)
	}
	asides, err := m.Copies.Asides()
	if err != nil || len(asides) != 1 || asides[0].Written.Before(began) || asides[0].Written.After(time.Now()) {
		t.Fatalf("aside there is %+v, %v", asides, err)
	}
	v := Persistent{ID: "v1", Generation: 3, Aside: asides[0].Name}
	for _, pod := range []string{"p1", "p2"} { // a second time it is there already
		at, err := m.Persistent(t.Context(), pod, "c.0", 0, v, "")
		if err != nil || words(t, at) != "one " {
			t.Fatalf("a Pod finds %q, %v", words(t, at), err)
		}
	}
	if own, err := m.Owned(); err != nil || own["v1"] != 3 {
		t.Errorf("the volumes are %v, %v", own, err)
	}
	if asides, err := m.Copies.Asides(); err != nil || len(asides) != 0 {
		t.Errorf("aside there is still %+v, %v", asides, err)
	}
	v = Persistent{ID: "v2", Generation: 3, Aside: "owner-1"}
	if _, err := m.Persistent(t.Context(), "p3", "c.0", 0, v, ""); !errors.Is(err, ErrNoData) {
		t.Errorf("what is not there: %v", err)
	}
}

func TestAnOwnerAdoptsItsCopyThoughNoPodMountsIt(t *testing.T) {
	a, b := newMachine(t), newMachine(t)
	if err := errors.Join(b.Adopt(t.Context(), "v1", 1, ""), a.write(1, "one"), a.copyTo(b), b.Adopt(t.Context(), "v1", 1, "")); err != nil {
		t.Fatal(err)
	}
	if owned, err := b.Owned(); err != nil || len(owned) != 0 {
		t.Errorf("it takes a volume that is another's: %v, %v", owned, err)
	}
	for range 2 {
		if err := b.Adopt(t.Context(), "v1", 2, ""); err != nil {
			t.Fatal(err)
		}
	}
	if owned, err := b.Owned(); err != nil || owned["v1"] != 2 {
		t.Errorf("it owns %v, %v", owned, err)
	}
	if got, want := words(t, b.persistent("v1", dataDir)), "one "; got != want {
		t.Errorf("there is %q, want %q", got, want)
	}
}
