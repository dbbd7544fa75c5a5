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

func TestNextKeys(t *testing.T) {
	t.Parallel()
	created := byte(0)
	newKey := func(now time.Time) object.SealKey {
		created++
		return object.SealKey{Key: []byte{created}, Created: metav1.Time{Time: now}}
	}
	now := time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)
	var keys []object.SealKey
	steps := []struct {
		after time.Duration
		want  string // keys, primary first
	}{
		{0, "1"},
		{time.Hour, ""},
		{23 * time.Hour, "1 2"}, // all nodes can now decrypt key 2
		{5 * time.Minute, ""},
		{5 * time.Minute, "2 1"}, // key 1 still decrypts
		{5 * time.Minute, ""},
		{5 * time.Minute, "2"},
		{time.Hour, ""},
	}
	for i, s := range steps {
		now = now.Add(s.after)
		next, requeueAfter := leader.NextKeys(keys, now, newKey)
		got := ""
		for _, k := range next {
			got += fmt.Sprintf(" %d", k.Key[0])
		}

		got = got[min(1, len(got)):]
		if got != s.want {
			t.Fatalf("step %d: keys %q, want %q", i, got, s.want)
		}
		if requeueAfter <= 0 || requeueAfter > leader.KeyLife {
			t.Fatalf("step %d: unexpected requeue delay %s", i, requeueAfter)
		}
		if next != nil {
			keys = next
		}
	}
}

func sealKeys(w *leadertest.World) []object.SealKey {
	row, ok := w.Store.Get(state.Key{Kind: object.KindKeyring, Name: object.KeyringName})
	if !ok {
		w.T.Fatal("keyring not found")
	}
	return leadertest.Decode[object.Keyring](w, row).Spec.Keys
}

func TestKeyringCreatedAndRotated(t *testing.T) {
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
			t.Fatalf("got %d keys after a day, want 2 with the old key as primary", len(both))
		}
		time.Sleep(leader.KeyRound + time.Minute)
		synctest.Wait()
		if keys := sealKeys(w); string(keys[0].Key) != string(both[1].Key) {
			t.Error("new key is not the primary")
		}
		time.Sleep(leader.KeyRound + time.Minute)
		synctest.Wait()
		if keys := sealKeys(w); len(keys) != 1 || string(keys[0].Key) != string(both[1].Key) {
			t.Errorf("got %d keys after rotation, want only the new key", len(keys))
		}
	})
}

func TestKeyringWaitsForBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		w.StartLeader()
		time.Sleep(10 * time.Second)
		if rows := w.Store.List(object.KindKeyring, "", ""); len(rows) > 0 {
			t.Error("keyring was created before the cluster was bootstrapped")
		}
		w.Join("n1")
		w.Settle()
		if got := len(sealKeys(w)); got != 1 {
			t.Errorf("%d keys, want 1", got)
		}
		w.Close()
	})
}
