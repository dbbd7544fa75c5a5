package neglect_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object/cluster"
)

func TestHostDirectoriesAreNotBackedUp(t *testing.T) {
	w := newWorld(t)
	apply := func(path string, readOnly bool) {
		w.MustApply(fmt.Sprintf(`
{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {skein.dev/host-path: allow}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data, readOnly: %t}]}]
      volumes: [{name: data, hostPath: {path: %s}}]`, readOnly, path))
	}

	apply("/srv/pgdata", false)
	wantNote(t, w, neglect.Backup, "shop has data in host directories, which skein does not back up (/srv/pgdata); keep your own backup [")

	apply("/srv/pgdata", true)
	wantNote(t, w, neglect.Backup, "")

	apply("/var/log/pods", false)
	wantNote(t, w, neglect.Backup, "")
}

func TestNFSIsNotBackedUp(t *testing.T) {
	w := newWorld(t)
	w.Put(&corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "nas", UID: "nas"},
		Spec:       corev1.PersistentVolumeSpec{PersistentVolumeSource: corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{}}},
	})
	w.Put(&corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "media", UID: "media"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "nas"},
	})
	w.MustApply(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: photos}
spec:
  selector: {matchLabels: {app: photos}}
  template:
    metadata: {labels: {app: photos}}
    spec:
      containers: [{name: photos, image: photos, volumeMounts: [{name: media, mountPath: /media}]}]
      volumes: [{name: media, persistentVolumeClaim: {claimName: media}}]`)

	wantNote(t, w, neglect.Backup, "default has data on external storage, which skein does not back up (media); keep your own backup [")
}

// inPlace returns a project that writes to one path.
func inPlace(namespace, path string) string {
	return fmt.Sprintf(`
{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s, annotations: {com.docker.compose.project.config_files: compose.yaml}}}
---
{apiVersion: skein.dev/v1, kind: ProjectPlacement, metadata: {name: project, namespace: %[1]s}, spec: {node: n1, directory: /srv/%[1]s, paths: [{path: %[2]s}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: %[1]s}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, hostPath: {path: %[2]s}}]`, namespace, path)
}

func TestProjectInPlaceNeedsASchedule(t *testing.T) {
	w := newWorld(t)
	w.MustApply(inPlace("shop", "/srv/media"))
	wantNote(t, w, neglect.Backup, `shop has data in host directories without a backup schedule (/srv/media); run "skein backup create `)

	w.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "daily", UID: "daily", CreationTimestamp: metav1.Now()}, Spec: cluster.BackupScheduleSpec{Schedule: "@daily"},
	})
	wantNote(t, w, neglect.Backup, "")

	w.MustApply(inPlace("proxy", "/etc/letsencrypt"))
	wantNote(t, w, neglect.Backup, "proxy has data in host directories, which skein does not back up (/etc/letsencrypt)")
}

func TestProjectsShareOneNote(t *testing.T) {
	w := newWorld(t)
	for _, project := range []string{"blog", "git", "shop", "vault", "wiki"} {
		w.MustApply(inPlace(project, "/srv/"+project+"/data"))
	}
	wantNote(t, w, neglect.Backup, "  5 projects have data in host directories without a backup schedule (blog, git, shop and 2 more); run ")
}
