//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

// releasedEnvProject takes values from .env and from an env_file. Its migration counts its runs.
const releasedEnvProject = `
name: shop
x-app: &app
  image: busybox:1
  env_file: app.env
  environment: {URL: "postgres://shop:${DB_PASSWORD}@db"}
  volumes: ["uploads:/uploads"]
  stop_grace_period: 1s
services:
  web:
    <<: *app
    entrypoint: [busybox, sleep, "3600"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    <<: *app
    entrypoint: [busybox, sh, -c, 'echo ran >>/uploads/migrations']
  db:
    image: skein/demo:v1
    environment: {PASSWORD: "${DB_PASSWORD}"}
    volumes: ["data:/data"]
volumes: {data: {}, uploads: {}}
`

// Release 0.4.0 stores these values in the Pod templates, and this build stores them in Secrets.
func TestUpgradeFromReleaseKeepsProjectWithVariables(t *testing.T) {
	current := bin
	bin = releasedBin(t, release040)
	t.Cleanup(func() { bin = current })

	l := startLab(t, 3)
	l.skein("image", "import", busyboxImage(t))
	dir := l.writeProjectFiles(map[string]string{
		"compose.yaml": releasedEnvProject,
		".env":         "DB_PASSWORD=hunter22\n",
		"app.env":      "PAYMENT_KEY=live-4242\n",
	})
	l.show("apply", "-f", dir)
	containers := pids(t, threeNodes...)

	bin = current
	l.upgrade(release040, threeNodes...)
	l.await(recoveryTimeout, "the upgrade to be final", func() string {
		return cmp.Diff(fmt.Sprintf("n1 %d,n2 %[1]d,n3 %[1]d", compat.Format), l.raisedFormats())
	})

	applyUnchanged := func(want []string, flags ...string) {
		t.Helper()
		if diff := l.try(append([]string{"diff", "-f", dir}, flags...)...); diff.code > 1 || strings.Contains(diff.out, "--- deployment/") {
			t.Errorf("diff exits with %d, and must show no change to a service:\n%s%s", diff.code, diff.out, diff.err)
		}

		out := l.show(append([]string{"apply", "-f", dir}, flags...)...)
		contains(l, "apply", out, want...)
		if strings.Contains(out, "recorded") {
			t.Error("an unchanged apply has recorded a release")
		}

		if diff := cmp.Diff(containers, pids(t, threeNodes...)); diff != "" {
			t.Errorf("processes in containers (-before +after):\n%s", diff)
		}
		if got := l.skein("exec", "-n", "shop", "deploy/web", "--", "busybox", "cat", "/uploads/migrations"); got != "ran\n" {
			t.Errorf("the runs of the migration are %q, want one", got)
		}
	}
	applyUnchanged([]string{"deployment/web unchanged", "deployment/db unchanged"})

	// That apply has stored the values, so CI can follow without the files.
	l.check(os.Remove(filepath.Join(dir, ".env")))
	l.check(os.Remove(filepath.Join(dir, "app.env")))
	applyUnchanged([]string{"project shop unchanged"}, "--env-from-cluster")
}
