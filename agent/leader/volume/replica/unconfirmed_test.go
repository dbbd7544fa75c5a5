package replica_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// recoverWithout starts a new generation of the cluster, in which a node is off.
func (m *mirrorNodes) recoverWithout(node string) {
	m.StopLeader()
	m.PowerOff(node)
	m.Configure(func(cfg *leader.Config) { cfg.Generation = func() uint64 { return 1 } })
	m.StartLeader()
	m.run(2 * time.Minute)
}

func (m *mirrorNodes) wantUnconfirmed(claim string, want *storage.UnconfirmedMirror) {
	m.T.Helper()
	if diff := cmp.Diff(want, m.VolumeStateOf(claim).Unconfirmed); diff != "" {
		m.T.Fatalf("the wait of %s (-want +got):\n%s", claim, diff)
	}
}

func TestForcedFailoverEndsWaitAfterRecovery(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		primaryIsLost bool // otherwise the mirror is
		removed       bool
		directory     bool // the Pod also uses a directory without a replica
	}{
		"mirror is lost":                  {},
		"mirror was removed":              {removed: true},
		"mirror is lost, and a directory": {directory: true},
		"primary is lost":                 {primaryIsLost: true},
		"primary was removed":             {primaryIsLost: true, removed: true},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				m.putMirroredClaim("wal", nil)
				claims := []string{"data", "wal"}
				if tt.directory {
					m.PutClaim("uploads", corev1.ReadWriteOnce)
					claims = append(claims, "uploads")
				}
				survivor, lost := m.deploy(claims...)
				if tt.primaryIsLost {
					survivor, lost = lost, survivor
				}
				lostImage := m.record("data").On(lost).Image

				m.recoverWithout(lost)
				if tt.removed {
					m.Delete(state.Key{Kind: object.KindNode, Name: lost})
					m.run(10 * time.Second)
				}
				for _, claim := range []string{"data", "wal"} {
					m.wantUnconfirmed(claim, &storage.UnconfirmedMirror{Nodes: []string{lost}, To: survivor})
				}

				_, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
				refusal, refused := errors.AsType[*store.Error](err)
				if !refused || !strings.Contains(refusal.Hint, "--node-is-off --force") {
					t.Fatalf("FailoverVolume without force = %v, want a refusal that suggests it", err)
				}
				if strings.Contains(refusal.Hint, "bring back node "+lost) == tt.removed {
					t.Errorf("got the hint %q; it must suggest starting %s unless that node was removed", refusal.Hint, lost)
				}

				if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err != nil {
					t.Fatal(err)
				}
				m.run(20 * time.Second)
				for _, claim := range []string{"data", "wal"} {
					m.want(claim, survivor)
					m.wantUnconfirmed(claim, nil)
					if record := m.record(claim); record.Generation != 1 || record.Term == "" {
						t.Errorf("%s has the record %+v, want an epoch that started in generation 1", claim, record)
					}
				}
				m.wantPodOn(survivor)
				if m.record("data").Member(lostImage).Image != "" {
					t.Error("the lost node's image is still a member, so its newer data would be overwritten")
				}
			})
		})
	}
}

func TestReturningNodeEndsWaitAfterRecovery(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.recoverWithout(mirror)
		m.wantUnconfirmed("data", &storage.UnconfirmedMirror{Nodes: []string{mirror}, To: primary})

		m.Restore(mirror)
		m.run(time.Minute)
		m.wantUnconfirmed("data", nil)
		m.want("data", primary, mirror)
		if failover := m.VolumeStateOf("data").Mirror.Failover; failover != nil {
			t.Errorf("got the failover %+v, want none", failover)
		}
	})
}

func TestUnusableCopyIsNotOfferedAfterRecovery(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		m.copyOn(mirror, "data").Partial = true
		m.recoverWithout(primary)

		wait := m.VolumeStateOf("data").Unconfirmed
		if wait == nil || !slices.Equal(wait.Nodes, []string{primary}) || wait.To != "" || wait.Problem == "" {
			t.Errorf("got the wait %+v, want one for %s that a failover cannot end", wait, primary)
		}
		if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err == nil {
			t.Error("a copy in the middle of a resync was promoted")
		}
	})
}
