package backup_test

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
)

func TestPausedDestinationGetsNoBackups(t *testing.T) {
	run(t, [][]string{{"data"}}, func(f *fixture) {
		origin := &cluster.Origin{ObjectMeta: metav1.ObjectMeta{Name: cluster.OriginName, UID: "origin"}}
		origin.Pause("default", "s3://bucket")
		f.Put(origin)
		f.annotate("data", schedule("@daily", "@hourly"))
		f.want(2*time.Hour, "data", "") // neither failed nor overdue

		origin.Resume("default")
		f.Put(origin)
		f.want(2*time.Minute, "data", "Stored", "data")

		origin.Destinations[0].Paused = true
		f.Put(origin)
		f.set(func() { f.verified = 0 })
		f.want(2*time.Hour, "data", "Stored")
		f.set(func() {
			if f.verified > 0 {
				t.Errorf("%d verifications ran during the pause", f.verified)
			}
		})
	})
}
