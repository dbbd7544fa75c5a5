package copy

import (
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

func (w *fixture) assignGroup(change func(wal *storage.NodeVolume)) {
	data := storage.NodeVolume{Generation: 1, Replicas: []string{"n2"}, Group: "data"}
	wal := data
	change(&wal)
	w.assign(map[string]storage.NodeVolume{"data": data, "wal": wal})
}

func (w *fixture) setOwned(owned map[string]int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owned = owned
}

func TestGroupIsSentAndReportedTogether(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.setOwned(map[string]int64{"data": 1, "wal": 1})
		w.assignGroup(func(*storage.NodeVolume) {})
		sent, reports := w.advance(time.Minute)
		if !slices.Equal(sent, []string{"data+wal n2"}) || len(reports) != 2 || reports[0].GetTimeMs() != reports[1].GetTimeMs() || w.calls != 1 {
			t.Errorf("sent %v and reported %v in %d calls, want one transfer, and two reports with the same time in one call", sent, reports, w.calls)
		}
		if want := []string{storage.AnnotationBeforeCopy, storage.AnnotationAfterCopy}; !slices.Equal(w.hooks, want) {
			t.Errorf("hooks: got %v, want %v", w.hooks, want)
		}
	})
}

func TestGroupSkipsOnlyMembersThatNeverHadData(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.setOwned(map[string]int64{"data": 1})
		w.assignGroup(func(wal *storage.NodeVolume) { wal.New = true })
		if sent, _ := w.advance(time.Minute); !slices.Equal(sent, []string{"data n2"}) {
			t.Errorf("with an unused member: sent %v, want only data", sent)
		}
		w.setOwned(map[string]int64{"data": 1, "wal": 1})
		w.assignGroup(func(*storage.NodeVolume) {})
		if sent, _ := w.advance(time.Second); !slices.Equal(sent, []string{"data+wal n2"}) {
			t.Errorf("once the member has data: sent %v, want data+wal", sent)
		}
		w.setOwned(map[string]int64{"data": 1})
		if sent, _ := w.advance(time.Hour); len(sent) > 0 {
			t.Errorf("after the member was lost: sent %v, want nothing", sent)
		}
	})
}

func TestNewGroupsAndLostReplicasAreSentImmediately(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.own("data", "n2")
		w.advance(time.Minute)
		w.setOwned(map[string]int64{"data": 1, "wal": 1})
		w.assignGroup(func(*storage.NodeVolume) {})
		if sent, _ := w.advance(time.Second); !slices.Equal(sent, []string{"data+wal n2"}) {
			t.Errorf("after the group was formed: sent %v, want data+wal", sent)
		}
		w.assignGroup(func(wal *storage.NodeVolume) { wal.Lost = []string{"n2"} })
		if sent, _ := w.advance(time.Second); !slices.Equal(sent, []string{"data+wal n2"}) {
			t.Errorf("after a replica was lost: sent %v, want data+wal", sent)
		}
	})
}
