//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// renamedProject has one service that writes to a volume. Its argument is the service's name.
const renamedProject = `
name: shop
services:
  %s:
    image: shell:1
    volumes: [data:/data]
volumes:
  data:
`

func TestRenamedServiceNeverRunsBesideItsOrphan(t *testing.T) {
	l := startShellLab(t)
	file := filepath.Join(l.TempDir(), "compose.yaml")
	l.check(os.WriteFile(file, fmt.Appendf(nil, renamedProject, "db"), 0o600))
	l.skein("apply", "-f", file)
	l.skein("exec", "deploy/db", "-n", "shop", "--", "sh", "-c", "echo order-1 >/data/log")

	l.check(os.WriteFile(file, fmt.Appendf(nil, renamedProject, "postgres"), 0o600))
	const refusal = "the new service postgres and the orphan service db would both write to the claim data at /data"
	l.expectError(1, refusal, "apply", "-f", file, "--dry-run")
	l.expectError(1, refusal, "apply", "-f", file)
	if got := l.skein("get", "deployments", "-n", "shop"); strings.Contains(got, "postgres") {
		t.Errorf("the refused apply has created the service:\n%s", got)
	}

	l.show("apply", "-f", file, "--remove-orphans")
	contains(l, "the data", l.skein("exec", "deploy/postgres", "-n", "shop", "--", "sh", "-c", "cat /data/log"), "order-1")
}
