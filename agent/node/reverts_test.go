package node

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/node/datause"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// fakeReverts holds the volume v1.
type fakeReverts struct {
	held    atomic.Bool
	checked func() // called when a Pod has passed; may be nil
}

func (r *fakeReverts) CheckUses(uses []datause.Use) error {
	if r.held.Load() && slices.ContainsFunc(uses, func(use datause.Use) bool { return use.ID == "v1" }) {
		return errors.New("data is being reverted")
	}
	if r.checked != nil {
		r.checked()
	}
	return nil
}

func (*fakeReverts) WatchReverts([]string) func() error { return func() error { return nil } }

func TestPodWaitsForARevert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		reverts := &fakeReverts{}
		reverts.held.Store(true)
		n := w.newNode(func(cfg *Config) { cfg.Reverts = reverts })
		defer w.runNode(n)()

		w.putObject(newPod("held", withClaim("v1", nil)))
		w.putObject(newPod("other", withClaim("v2", nil)))
		advance(10 * time.Minute)
		uses, err := n.DataUses(t.Context())
		want := []datause.Use{{Namespace: w.get("other").Namespace, Pod: "other", ID: "v2", Writes: true}}
		if err != nil || !slices.Equal(uses, want) {
			t.Errorf("uses during the revert = %v, %v; want %v", uses, err, want)
		}

		reverts.held.Store(false)
		n.RetryMounts()
		advance(time.Second)
		if len(w.running("held")) != 1 {
			t.Error("the Pod is not running a second after the revert")
		}
	})
}

func TestContainerThatIsStartingUsesItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		reverts := &fakeReverts{checked: func() { time.Sleep(time.Minute) }}
		n := w.newNode(func(cfg *Config) { cfg.Reverts = reverts })
		defer w.runNode(n)()

		w.putObject(newPod("a", withClaim("v1", nil)))
		advance(30 * time.Second)
		uses, err := n.DataUses(t.Context())
		if err != nil || len(uses) != 1 || len(w.running("a")) != 0 {
			t.Errorf("got uses %v, %v and containers %v; want one use and no container", uses, err, w.running("a"))
		}
		advance(time.Minute)
	})
}
