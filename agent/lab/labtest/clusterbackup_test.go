//go:build lab

package labtest

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// threeApps defines three applications: a database, an application with a Secret, and an
// application with a pushed image. The database has two claims per Pod, and two Pods that must not
// share a node.
const threeApps = `
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 2
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
      - {name: main, image: "skein/demo:v1", args: [sleep], volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]}
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}}
  - {metadata: {name: wal}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: correct-horse-battery}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      containers: [{name: main, image: "skein/demo:v1", args: [sleep], volumeMounts: [{name: login, mountPath: /login}]}]
      volumes: [{name: login, secret: {secretName: login}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pushed}
spec:
  replicas: 2
  selector: {matchLabels: {app: pushed}}
  template:
    metadata: {labels: {app: pushed}}
    spec:
      containers: [{name: main, image: "visitor:1", args: [eat, "5"]}]
`

func TestTotalLossIsRestoredWithOneCommand(t *testing.T) {
	dir := t.TempDir()
	writeFile := func(name, content string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	backups := filepath.Join(dir, "backups")
	passphrase := writeFile("passphrase", rand.Text())
	type file struct{ pod, path string }
	files := map[file]string{}
	var imageIDs []string

	if !t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		l := startLab(t, 3)
		l.skein("image", "import", visitor(t))
		l.apply(threeApps)
		for _, f := range []file{{"db-0", "/data/rows"}, {"db-0", "/wal/log"}, {"db-1", "/data/rows"}, {"db-1", "/wal/log"}} {
			files[f] = strings.Repeat(rand.Text(), 20_000)
			l.skein("cp", "-n", "shop", writeFile("in", files[f]), f.pod+":"+f.path)
		}
		imageIDs, _ = l.imageIDs("pushed")
		l.expectError(2, "--passphrase-file", "backup", "create", backups)
		contains(l, "create", l.skein("backup", "create", backups, "--passphrase-file", passphrase), "the whole cluster", "4 volumes")
		contains(l, "ls", l.skein("backup", "ls", backups), "<all>")
		contains(l, "verify", l.skein("backup", "verify", backups), "no restore was tested")
		contains(l, "verify with the key", l.skein("backup", "verify", backups, "--passphrase-file", passphrase),
			"image visitor:1: ok", "data of shop/data-db-0, shop/wal-db-0: ok")
		if leaks := findInFiles(t, backups, "correct-horse-battery", "data-db-0", "visitor:1"); len(leaks) > 0 {
			t.Errorf("these backup files contain plain text: %v", leaks)
		}
	}) {
		return
	}

	l := startLab(t, 3, "--node-prefix", "new")
	l.expectError(1, "wrong passphrase", "backup", "restore", backups, "--passphrase-file", writeFile("wrong", rand.Text()))
	t.Log(l.skein("backup", "restore", backups, "--passphrase-file", passphrase, "--timeout", "2m"))
	for f, want := range files {
		out := filepath.Join(t.TempDir(), "out")
		l.skein("cp", "-n", "shop", f.pod+":"+f.path, out)
		if got, err := os.ReadFile(out); err != nil || string(got) != want {
			t.Errorf("%v was not restored with its original contents: read %d bytes, error %v", f, len(got), err)
		}
	}
	out := filepath.Join(dir, "password")
	l.skein("cp", l.pods("app=api")[0].Name+":/login/..data/password", out)
	if got, err := os.ReadFile(out); err != nil || string(got) != "correct-horse-battery" {
		t.Errorf("read the restored Secret: got %q, %v; want the original password", got, err)
	}
	if got, _ := l.imageIDs("pushed"); len(got) != 1 || got[0] != imageIDs[0] {
		t.Errorf("the pushed image is %v, want %v", got, imageIDs)
	}
	contains(l, "a repeated restore", l.show("backup", "restore", backups, "--passphrase-file", passphrase),
		"kept the existing data in shop/data-db-0", "to return to the backup's data, add --replace")
}
