//go:build lab

package labtest

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const envProject = `name: shop
x-app: &app
  image: busybox:1
  env_file: app.env
  environment: {URL: "postgres://shop:${SHOP_PASSWORD}@db", "odd name": "${SHOP_PASSWORD}"}
  volumes: [uploads:/uploads]
  stop_grace_period: 1s
services:
  web:
    <<: *app
    entrypoint: [busybox, sleep, "3600"]
  report:
    <<: *app
    entrypoint: [busybox, sh, -c, 'echo "$$URL" >/uploads/report; echo reported']
    profiles: [tasks]
    x-skein: {schedule: "@every 1m"}
volumes: {uploads: {}}
`

func TestComposeVariablesAreSecretAndScheduleRuns(t *testing.T) {
	l := startLab(t, 2)
	l.skein("image", "import", busyboxImage(t))
	dir := t.TempDir()
	file := filepath.Join(dir, "compose.yaml")
	l.check(os.WriteFile(file, []byte(envProject), 0o600))
	l.check(os.WriteFile(filepath.Join(dir, ".env"), []byte("SHOP_PASSWORD=hunter22\n"), 0o600))
	l.check(os.WriteFile(filepath.Join(dir, "app.env"), []byte("API_KEY='live-$(URL)$$'\nEMPTY=\nLINES=\"a\\nb\"\n"), 0o600))
	l.skein("apply", "-f", file)

	const variables = "API_KEY=live-$(URL)$$\nEMPTY=\nLINES=a\nb\nURL=postgres://shop:hunter22@db\nodd name=hunter22\n"
	contains(l, "the service's variables", l.skein("exec", "-n", "shop", "web", "--", "busybox", "env"), variables)

	// An undo returns the variables too.
	l.check(os.WriteFile(filepath.Join(dir, ".env"), []byte("SHOP_PASSWORD=mistaken\n"), 0o600))
	l.skein("apply", "-f", file)
	l.skein("rollout", "undo", "-p", "shop")
	contains(l, "the variables after an undo", l.skein("exec", "-n", "shop", "web", "--", "busybox", "env"), variables)

	// CI has neither file.
	l.check(os.Remove(filepath.Join(dir, ".env")))
	l.check(os.Remove(filepath.Join(dir, "app.env")))
	contains(l, "apply in CI", l.skein("apply", "-f", file, "--env-from-cluster"), "project shop unchanged")

	l.await(2*time.Minute, "the first run", func() string {
		if got := l.try("logs", "-n", "shop", "report"); !strings.Contains(got.out, "reported") {
			return "the log is " + got.out + got.err + "."
		}
		return ""
	})
	contains(l, "the report", l.skein("exec", "-n", "shop", "web", "--", "busybox", "cat", "/uploads/report"), "postgres://shop:hunter22@db")

	viewer := l.newRemoteUser("n1", "view")
	const kinds = "deployments,revisions,cronjobs,jobs,pods,services,configmaps,persistentvolumeclaims,events"
	seen := viewer.run("get", kinds, "-n", "shop", "-o", "yaml").out + viewer.run("describe", "deployment/web", "-n", "shop").out +
		viewer.run("get", "namespace", "shop", "-o", "yaml").out + viewer.run("get", "secrets", "-n", "shop").out
	contains(l, "the viewer's objects", seen, "secretKeyRef", "compose.env")
	for _, value := range []string{"hunter22", "live-$"} {
		if strings.Contains(seen, value) || strings.Contains(seen, base64.RawStdEncoding.EncodeToString([]byte(value))) {
			t.Errorf("the viewer can read %s:\n%s", value, seen)
		}
	}
	if got := viewer.do(viewer.cli("get", "secrets", "-n", "shop", "-o", "yaml")); got.code == 0 {
		t.Errorf("the viewer can read the Secrets:\n%s", got.out)
	}

	once := l.skein("run", "--rm", "--stdin=false", "-f", file, "--env-from-cluster", "--entrypoint", "busybox", "report", "env")
	contains(l, "the variables of a one-off Pod", once, variables)
}
