package neglect_test

import (
	"fmt"
	"testing"

	"github.com/skein-dev/skein/agent/api/neglect"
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

func TestNoteForAProjectInPlaceNamesItsPath(t *testing.T) {
	w := newWorld(t)
	w.MustApply(`
{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {skein.dev/host-path: allow}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}, annotations: {compose.skein.dev/placed: '{"paths": {"data": "/srv/pgdata"}}'}}
    spec:
      containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, hostPath: {path: /srv/pgdata}}]`)

	wantNote(t, w, neglect.Backup, "shop has data in host directories, which skein does not back up (/srv/pgdata); "+
		`keep your own backup, or convert it with "skein volume mirror /srv/pgdata -n shop" [`)
}
