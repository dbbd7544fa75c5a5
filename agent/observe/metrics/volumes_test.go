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
		}, Mirrors: map[string]storage.NodeMirror{"v3": {Claim: "default/mirrored"}}}
		return assignment, &skeinv1.VolumeUsageResponse{FreeBytes: 20, Volumes: []*skeinv1.VolumeUsage{{Id: "v1", Bytes: 60, Files: 3}, {Id: "v2"}, {Id: "v3", Bytes: 10, LimitBytes: 90}}}, nil
	}
	s.cfg.Mirrors = func() []Mirror {
		info := &skeinv1.VolumeMirrorInfo{Desired: 2, Copies: []*skeinv1.MirrorCopyInfo{{Node: "n1", State: "primary", LastScrub: 1}, {Node: "n2", State: "resyncing", ResyncPercent: 40}}}
		return []Mirror{{Namespace: "default", Claim: "mirrored", Info: info, Current: 1, Flushes: 4, FlushTime: 2 * time.Second}}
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

func TestMirrorMetrics(t *testing.T) {
	t.Parallel()
	s, a := newServer(t)
	addBackedUpVolume(s, a)
	got := scrape(t, s.Node()) + scrape(t, s.Cluster())
	for _, line := range []string{
		`kubelet_volume_stats_capacity_bytes{namespace="default",persistentvolumeclaim="mirrored"} 90`,
		`kubelet_volume_stats_available_bytes{namespace="default",persistentvolumeclaim="mirrored"} 80`,
		`kubelet_volume_stats_inodes_used{namespace="default",persistentvolumeclaim="mirrored"} 0`,
		`skein_volume_mirror_current_copies{namespace="default",persistentvolumeclaim="mirrored"} 1`,
		`skein_volume_mirror_flush_seconds_total{namespace="default",persistentvolumeclaim="mirrored"} 2`,
		`skein_volume_mirror_copy_info{namespace="default",node="n2",persistentvolumeclaim="mirrored",state="resyncing"} 1`,
		`skein_volume_mirror_resync_progress_ratio{namespace="default",node="n2",persistentvolumeclaim="mirrored"} 0.4`,
	} {
		if !strings.Contains(got, line+"\n") {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
}

func TestThinVolumeHasOnlyTheDisksFreeSpace(t *testing.T) {
	t.Parallel()
	s, _ := newServer(t)
	s.cfg.Volumes = func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error) {
		thin := storage.NodeMirror{Claim: "default/thin"}
		thin.Record.Thin = true
		usage := &skeinv1.VolumeUsageResponse{DiskBytes: 1000, FreeBytes: 200, Volumes: []*skeinv1.VolumeUsage{{Id: "v", Bytes: 10, LimitBytes: 900}}}
		return &storage.VolumeAssignment{Mirrors: map[string]storage.NodeMirror{"v": thin}}, usage, nil
	}

	const line = `kubelet_volume_stats_available_bytes{namespace="default",persistentvolumeclaim="thin"} 130`
	if got := scrape(t, s.Node()); !strings.Contains(got, line+"\n") {
		t.Errorf("scrape lacks the line %s", line)
	}
}
