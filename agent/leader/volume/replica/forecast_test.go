package replica_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// wantForecast checks the only workload and the worst volume of a prediction.
func wantForecast(t testing.TB, got *skeinv1.NodeFailover, outcome, cause, loss string) {
	t.Helper()
	if len(got.GetWorkloads()) != 1 || len(got.GetVolumes()) == 0 {
		t.Fatalf("got %v, want one workload and a volume", got)
	}
	if w := got.GetWorkloads()[0]; w.GetOutcome() != outcome || w.GetPods()[0].GetCause() != cause || got.GetVolumes()[0].GetLoss() != loss {
		t.Errorf("got %v, want outcome %q, cause %q and loss %q", got, outcome, cause, loss)
	}
}

func TestForecastForMirrors(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		setUp                func(*mirrorNodes) (primary string)
		outcome, cause, loss string
	}{
		"in sync": {func(m *mirrorNodes) string {
			primary, _ := m.deploy("data")
			return primary
		}, failover.Interrupted, "", failover.LossNone},
		"out of sync": {func(m *mirrorNodes) string {
			primary, mirror := m.deploy("data")
			m.behind[mirror] = true
			m.run(time.Second)
			return primary
		}, failover.Down, "mirror", failover.LossSinceReplica},
		"used with a directory": {func(m *mirrorNodes) string {
			m.PutClaim("uploads", corev1.ReadWriteOnce)
			primary, mirror := m.deploy("data", "uploads")
			reportReplica(m.World, "uploads", reports.Report{Node: mirror, At: time.Now(), Files: 2})
			return primary
		}, failover.Down, "volume", failover.LossSinceReplica},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				primary := tt.setUp(m)
				m.run(time.Minute)
				wantForecast(m.T, m.FailAsPredicted(primary, m.run, 30*time.Second), tt.outcome, tt.cause, tt.loss)
			})
		})
	}
}

func TestForecastNamesOutOfDateCopy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(m *mirrorNodes, mirror string)
		want   string
	}{
		"node is down": {
			func(m *mirrorNodes, mirror string) { m.PowerOff(mirror) },
			"its out-of-date copy is on %s, which is down",
		},
		"resync without a snapshot": {
			func(m *mirrorNodes, mirror string) { m.copyOn(mirror, "data").Partial = true },
			"its out-of-date copy on %s is unusable until its resync ends",
		},
		"restored disk": {
			func(m *mirrorNodes, mirror string) { m.copyOn(mirror, "data").Restored = true },
			"its copy on %s is out of date by an unknown time",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				primary, mirror := m.deploy("data")
				m.behind[mirror] = true
				m.run(time.Second)
				tt.change(m, mirror)
				m.run(time.Minute)

				want := "all data is at risk: it has no backup, and " + fmt.Sprintf(tt.want, mirror)
				if got := m.Predict(primary).GetVolumes(); len(got) != 1 || got[0].GetSummary() != want {
					m.T.Errorf("got %v, want one volume with the summary %q", got, want)
				}
			})
		})
	}
}

func TestForecastForDirectories(t *testing.T) {
	t.Parallel()
	for onNodeLoss, want := range map[string][2]string{"": {failover.Down, "volume"}, "copy-after=1m": {failover.Interrupted, ""}} {
		t.Run(onNodeLoss, func(t *testing.T) {
			withDisks(t, leadertest.ThreeNodes, func(d *disks) {
				got := d.FailAsPredicted(d.deployDatabase(onNodeLoss), d.Sleep, 90*time.Second)
				wantForecast(d.T, got, want[0], want[1], failover.LossSinceReplica)
				if age := got.GetVolumes()[0].GetAgeSeconds(); age < 1 || age > 300 {
					d.T.Errorf("the replica is %d s old, want at most the sync interval", age)
				}
			})
		})
	}
}

func TestForecastWithoutReplica(t *testing.T) {
	withDisks(t, leadertest.ThreeNodes, func(d *disks) {
		owner := d.deployDatabase("")
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](d.World, leadertest.MustGet(d.World, leadertest.ClaimKey("data")))
		claim.Annotations = map[string]string{storage.AnnotationCopies: "0"}
		d.Put(claim)
		d.Advance(time.Minute)
		wantForecast(d.T, d.Predict(owner), failover.Down, "volume", failover.LossAll)

		recorded := d.VolumeStateOf("data")
		recorded.Backup.ClusterAt = time.Now().Add(-time.Hour)
		d.Put(recorded)
		got := d.Predict(owner)
		wantForecast(d.T, got, failover.Down, "volume", failover.LossSinceBackup)
		if age := got.GetVolumes()[0].GetAgeSeconds(); age != 3600 {
			d.T.Errorf("the backup is %d s old, want 3600", age)
		}
	})
}
