//go:build browser

package dashboard_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestBrowserLastBackup(t *testing.T) {
	const id = "2026-12-20T030000Z-000001"
	f := populated(t)
	f.putReleases()
	web := f.statefulSet("default", "web")
	spec := &web.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	f.Put(web)
	f.putVolume("data", func(state *storage.VolumeState) {
		state.Backup.ClusterID = id
		state.Backup.ClusterAt = time.Now().Add(-3 * time.Hour)
	})

	b := newBrowser(t, f.user("view", ""))
	shows := func(tone, text string) {
		t.Helper()
		b.await(fmt.Sprintf(`document.querySelector("[data-label='Last backup'] .%s")?.textContent === %q`, tone, text))
	}
	shows("good", "3h ago")

	backups := skeinv1connect.NewClusterBackupServiceClient(f.Dial(f.Server.SocketHandler(), ""))
	if _, err := backups.ForgetClusterBackup(t.Context(), &skeinv1.ForgetClusterBackupRequest{BackupId: id}); err != nil {
		t.Fatal(err)
	}
	shows("warning", "None")

	f.putVolume("data", func(state *storage.VolumeState) {
		state.Backup.ID = id
		state.Backup.At = time.Now().Add(-2 * time.Hour)
		state.Backup.Damage = "a file is missing"
	})
	shows("warning", "2h ago")
	b.wantText("#projects", "verification failed")
}
