package metrics

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// addBackedUpVolume adds a claim whose last backup has failed, and a replica of another claim.
func addBackedUpVolume(s *Server, a *fakeConsensus) {
	s.cfg.Volumes = func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error) {
		assignment := &storage.VolumeAssignment{Volumes: map[string]storage.NodeVolume{
			"v1": {Claim: "default/saved", Size: 100}, "v2": {Claim: "default/replica", Size: 100, Owner: "n2"},
		}}
		return assignment, &skeinv1.VolumeUsageResponse{FreeBytes: 20, Volumes: []*skeinv1.VolumeUsage{{Id: "v1", Bytes: 60, Files: 3}, {Id: "v2"}}}, nil
	}
	a.put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "saved", UID: "c"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "v1"}})
	volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "v1", UID: "v"}}
	volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: storage.VolumeDriver, VolumeHandle: "v1"}
	a.put(volume)
	a.put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: "v1", UID: "s"}, VolumeUID: "v", Backup: backup.Status{ID: "id", At: time.Unix(1000, 0), Problem: "denied"}})
}

func TestVolumeAndBackupMetrics(t *testing.T) {
	t.Parallel()
	s, a := newServer(t)
	addBackedUpVolume(s, a)
	got := scrape(t, s.Node()) + scrape(t, s.Cluster())
	for name, value := range map[string]string{
		"kubelet_volume_stats_capacity_bytes": "100", "kubelet_volume_stats_used_bytes": "60", "kubelet_volume_stats_available_bytes": "20",
		"skein_volume_backup_timestamp_seconds": "1000", "skein_volume_backup_failed": "1", "skein_volume_backup_overdue": "0",
	} {
		if line := name + `{namespace="default",persistentvolumeclaim="saved"} ` + value + "\n"; !strings.Contains(got, line) {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
	if strings.Contains(got, `persistentvolumeclaim="replica"`) {
		t.Error("a replica is reported as a volume")
	}
}
