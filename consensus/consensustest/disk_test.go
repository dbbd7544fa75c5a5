package consensustest

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func newFixture(d *Disk) Fixture {
	return Fixture{
		Open: func(t testing.TB) OpenStores {
			s, err := d.Open()
			if err != nil {
				t.Fatal(err)
			}
			return OpenStores{s.Log, s.Stable, s.Snapshots, s.Close}
		},
		Kill: func(testing.TB) { d.Kill() },
	}
}

func TestSimulatedStores(t *testing.T) {
	Suite(t, func(testing.TB) Fixture { return newFixture(NewDisk(1)) })
}

func TestAcknowledgedWritesSurvivePowerLoss(t *testing.T) {
	t.Parallel()
	lost := 0
	snaps := 0
	for seed := range uint64(500) {
		synctest.Test(t, func(t *testing.T) {
			d := NewDisk(seed)
			to, newest := uint64(0), uint64(0)
			for range 4 {
				if seed%2 == 0 {
					newest = to
				}
				to = loseInFlight(t, d, to, newest)
				lost += d.Lost()
				s := newFixture(d).Open(t)
				metas, err := s.Snapshots.List()
				if err != nil || newest > 0 && (len(metas) == 0 || metas[0].Index < newest) {
					t.Fatalf("seed %d: snapshot at index %d was lost: %v", seed, newest, err)
				}
				for _, m := range metas {
					if _, _, err := s.Snapshots.Open(m.ID); err != nil {
						t.Errorf("seed %d: %v", seed, err)
					}
					snaps++
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
	if lost == 0 || snaps == 0 {
		t.Errorf("%d bytes lost, %d snapshots read; want both above zero for the test to be meaningful", lost, snaps)
	}
}

// loseInFlight stores three entries and, if snapshot is not 0, a snapshot. It then cuts the power
// while 40 more entries and another snapshot are in flight. It returns the last index of the log,
// which must contain either all 40 entries or none.
func loseInFlight(t *testing.T, d *Disk, to, snapshot uint64) uint64 {
	t.Helper()
	p := newFixture(d)
	s := p.Open(t)
	store(t, s, to+1, to+3)
	to += 3
	if snapshot > 0 {
		if err := startSnapshot(t, s, 1, snapshot, fmt.Sprint("snapshot of ", snapshot)).Close(); err != nil {
			t.Fatal(err)
		}
	}
	d.Hang() // the following writes never complete
	results := make(chan error, 2)
	go func() { results <- s.Log.StoreLogs(entries(to+1, to+40)) }()
	unfinished := startSnapshot(t, s, 1, to+1, fmt.Sprint("snapshot of ", to+1))
	go func() { results <- unfinished.Close() }()
	synctest.Wait()
	d.PowerLoss()
	d.Heal()
	for range 2 {
		if err := <-results; !errors.Is(err, ErrDead) {
			t.Fatalf("write by a dead process = %v, want ErrDead", err)
		}
	}
	s = p.Open(t)
	last, err := s.Log.LastIndex()
	if err != nil || last != to && last != to+40 {
		t.Fatalf("last index = %d, %v; want %d, or 40 more", last, err, to)
	}
	checkLog(t, s, 1, last)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return last
}

func TestSkipSyncsLosesData(t *testing.T) {
	shorter := 0
	torn := 0
	for seed := range uint64(100) {
		d := NewDisk(seed)
		d.SkipSyncs()
		p := newFixture(d)
		s := p.Open(t)
		store(t, s, 1, 30)
		store(t, s, 31, 60)
		if err := startSnapshot(t, s, 1, 20, "snapshot of 20").Close(); err != nil {
			t.Fatal(err)
		}
		d.PowerLoss()
		s = p.Open(t)
		if last, err := s.Log.LastIndex(); err != nil || last < 60 {
			shorter++
		}
		metas, err := s.Snapshots.List()
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range metas {
			if _, _, err := s.Snapshots.Open(m.ID); err != nil {
				torn++
			}
		}
	}
	if shorter < 50 || torn == 0 {
		t.Errorf("of 100 disks without sync, only %d lost entries and %d tore a snapshot; too few to find bugs", shorter, torn)
	}
}

func TestDiskFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDisk(1)
		p := newFixture(d)
		s := p.Open(t)
		if _, err := d.Open(); !errors.Is(err, ErrOpen) {
			t.Errorf("second Open = %v, want ErrOpen", err)
		}
		d.Slow(500 * time.Millisecond)
		start := time.Now()
		store(t, s, 1, 2)
		if took := time.Since(start); took != 500*time.Millisecond {
			t.Errorf("a slow write took %v, want 500ms", took)
		}
		d.Heal()
		for want, fault := range map[error]func(){syscall.ENOSPC: d.Full, syscall.EROFS: d.ReadOnly} {
			fault()
			if err := s.Log.StoreLogs(entries(3, 3)); !errors.Is(err, want) {
				t.Errorf("store: %v, want %v", err, want)
			}
			if err := s.Stable.Set([]byte("a"), nil); !errors.Is(err, want) {
				t.Errorf("set: %v, want %v", err, want)
			}
			_, transport := raft.NewInmemTransport("n1")
			if _, err := s.Snapshots.Create(1, 2, 1, members, 1, transport); !errors.Is(err, want) {
				t.Errorf("snapshot: %v, want %v", err, want)
			}
			checkLog(t, s, 1, 2)
			d.Heal()
		}
		store(t, s, 3, 3)

		d.Hang()
		stored := make(chan error, 1)
		go func() { stored <- s.Log.StoreLogs(entries(4, 4)) }()
		time.Sleep(time.Hour)
		select {
		case err := <-stored:
			t.Errorf("write to a hung disk returned %v, want it to block", err)
		default:
		}
		d.Heal()
		if err := <-stored; err != nil {
			t.Error(err)
		}
		checkLog(t, s, 1, 4)

		old := d.Clone(2)
		store(t, s, 5, 9)
		d.Kill()
		if err := s.Stable.SetUint64([]byte("CurrentTerm"), 9); err != nil {
			t.Errorf("SetUint64 by a dead process = %v, want nil so that raft does not panic", err)
		}
		s = p.Open(t)
		checkLog(t, s, 1, 9)
		if v, err := s.Stable.GetUint64([]byte("CurrentTerm")); v != 0 || err != nil {
			t.Errorf("term = %d (%v), want the dead process's write to be dropped", v, err)
		}
		checkLog(t, newFixture(old).Open(t), 1, 4)
	})
}

// The goroutines of a killed process keep running for a while. They must still see the process's
// snapshots, or raft would spin or panic.
func TestDeadProcessKeepsItsView(t *testing.T) {
	d := NewDisk(1)
	stores, err := d.Open()
	if err != nil {
		t.Fatal(err)
	}
	sink, err := stores.Snapshots.Create(1, 7, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	d.PowerLoss()
	if list, err := stores.Snapshots.List(); err != nil || len(list) != 1 {
		t.Errorf("List = %v, %v; want the existing snapshot", list, err)
	}
	if _, err := stores.Snapshots.Create(1, 8, 1, raft.Configuration{}, 1, nil); !errors.Is(err, ErrDead) {
		t.Errorf("Create = %v, want ErrDead", err)
	}
}
