package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestHistoryExpiresAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := state.New()
		go expireHistory(t.Context(), store)
		for index := uint64(1); index <= 2; index++ {
			op := &logv1.Op{Key: state.Key{Kind: "Lease", Name: "a"}.Proto(), Change: &logv1.Op_Put{Put: &logv1.Object{}}}
			if err := store.Apply(index, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5*time.Minute + time.Second)
		if _, err := store.ListAt(0); err != nil {
			t.Errorf("after five minutes: %v, want the whole history", err)
		}
		time.Sleep(time.Minute)
		if _, err := store.ListAt(0); !errors.Is(err, state.ErrCompacted) {
			t.Errorf("after six minutes: %v, want ErrCompacted", err)
		}
		if _, err := store.ListAt(1); err != nil {
			t.Errorf("the last entry was discarded: %v", err)
		}
	})
}
