package leader_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestGossipKeysTurnInRounds(t *testing.T) {
	t.Parallel()
	made := byte(0)
	fresh := func(now time.Time) object.SealKey {
		made++
		return object.SealKey{Key: []byte{made}, Created: metav1.Time{Time: now}}
	}
	now := time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)
	var keys []object.SealKey
	steps := []struct {
		after time.Duration
		want  string // keys, the sealing one first
	}{
		{0, "1"},
		{time.Hour, ""},
		{23 * time.Hour, "1 2"}, // everybody can open what 2 seals
		{5 * time.Minute, ""},
		{5 * time.Minute, "2 1"}, // and what is still sealed with 1
		{5 * time.Minute, ""},
		{5 * time.Minute, "2"},
		{time.Hour, ""},
	}
	for i, s := range steps {
		now = now.Add(s.after)
		next, again := leader.NextKeys(keys, now, fresh)
		got := ""
		for _, k := range next {
			got += fmt.Sprintf(" %d", k.Key[0])
		}
		if got = got[min(1, len(got)):]; got != s.want {
			t.Fatalf("step %d: keys %q, want %q", i, got, s.want)
		}
		if again <= 0 || again > leader.KeyLife {
			t.Fatalf("step %d: look again in %s", i, again)
		}
		if next != nil {
			keys = next
		}
	}
}

func sealKeys(w *leadertest.World) []object.SealKey {
	row, ok := w.Store.Get(state.Key{Kind: object.KindKeyring, Name: object.KeyringName})
	if !ok {
		w.T.Fatal("there is no keyring")
	}
	return leadertest.Decode[object.Keyring](w, row).Spec.Keys
}

func TestTheKeyringIsMadeAndTurned(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		first := sealKeys(w)
		if len(first) != 1 || len(first[0].Key) != leader.KeyBytes {
			t.Fatalf("keyring %v, want one key of %d bytes", first, leader.KeyBytes)
		}
		time.Sleep(leader.KeyLife)
		synctest.Wait()
		both := sealKeys(w)
		if len(both) != 2 || string(both[0].Key) != string(first[0].Key) {
			t.Fatalf("after a day %d keys, want two of which the old one seals", len(both))
		}
		time.Sleep(leader.KeyRound + time.Minute)
		synctest.Wait()
		if keys := sealKeys(w); string(keys[0].Key) != string(both[1].Key) {
			t.Error("the new key does not seal")
		}
		time.Sleep(leader.KeyRound + time.Minute)
		synctest.Wait()
		if keys := sealKeys(w); len(keys) != 1 || string(keys[0].Key) != string(both[1].Key) {
			t.Errorf("%d keys in the end, want the new one alone", len(keys))
		}
	})
}

func TestALeaderWaitsForTheFirstKeyOfANewCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		w.StartLeader()
		time.Sleep(10 * time.Second)
		if rows := w.Store.List(object.KindKeyring, "", ""); len(rows) > 0 {
			t.Error("a keyring was made before the cluster was")
		}
		w.Join("n1")
		w.Settle()
		if got := len(sealKeys(w)); got != 1 {
			t.Errorf("%d keys, want 1", got)
		}
		w.Close()
	})
}
