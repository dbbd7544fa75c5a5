//go:build lab

package labtest

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The argument is the version. Only version 1 becomes healthy.
const backedUpProject = `
name: shop
services:
  db:
    image: box:1
    restart: always
    init: true
    command: [sh, -ec, 'head -c 64000000 /dev/urandom >/data/bulk; printf %d >/data/version; sync; echo written; exec sleep 9999']
    volumes: [data:/data]
    stop_grace_period: 1s
    healthcheck: {test: 'grep 1 /data/version', interval: 1s, retries: 200}
x-skein: {trial: {settle: 4m}}
volumes:
  data: {x-skein: {mirrored: true, size: 256M}}
`

func TestClusterBackupsOutlastATrial(t *testing.T) {
	l := startLab(t, 1)
	l.pushShellImage("box:1")
	version := func(n int) string {
		return l.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(backedUpProject, n)})
	}
	l.show("apply", "-f", version(1), "--timeout", mirrorTimeout.String())
	old := l.awaitRunningPod("shop", "db", "")

	passphrase := filepath.Join(t.TempDir(), "passphrase")
	l.check(os.WriteFile(passphrase, []byte("a passphrase for the test"), 0o600))
	before := t.TempDir()
	during := t.TempDir()
	incremental := t.TempDir()

	finishFirst := l.suspendBackup(before, passphrase)
	l.show("apply", "-f", version(2), "--trial", "--no-wait")
	tried := l.awaitRunningPod("shop", "db", old.Name)
	l.pollFast("version 2 writes", func() bool { return strings.Contains(l.try("logs", tried.Name, "-n", "shop").out, "written") })

	l.show("backup", "create", incremental, "--incremental", "--passphrase-file", passphrase)
	finishSecond := l.suspendBackup(during, passphrase)
	l.show("rollout", "abort", "-n", "shop")
	finishFirst()
	finishSecond()

	for name, dir := range map[string]string{"before": before, "during": during, "incremental": incremental} {
		file := filepath.Join(t.TempDir(), "version")
		l.show("backup", "restore", dir, "-n", "shop", "--path", "data:version", "--to", file, "--passphrase-file", passphrase)
		if got, err := os.ReadFile(file); string(got) != "1" {
			t.Errorf("%s: the backup has version %q, %v, want 1", name, got, err)
		}
	}
}

// suspendBackup starts a first backup, and suspends its client within the first large volume.
func (l *lab) suspendBackup(dir, passphrase string) (finish func()) {
	var output bytes.Buffer
	cmd := l.command("skein", "backup", "create", dir, "--passphrase-file", passphrase)
	cmd.Stdout = &output
	cmd.Stderr = &output
	l.check(cmd.Start())
	l.Cleanup(func() { cmd.Process.Kill() })

	l.pollFast("the backup reads the volume", func() bool { return storedBytes(dir) > 1<<20 })
	l.check(cmd.Process.Signal(syscall.SIGSTOP))
	l.Logf("suspended the backup after %d bytes", storedBytes(dir))

	return func() {
		l.check(cmd.Process.Signal(syscall.SIGCONT))
		if err := cmd.Wait(); err != nil {
			l.Errorf("the backup failed: %v\n%s", err, &output)
		}
	}
}

func (l *lab) pollFast(what string, done func() bool) {
	l.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			l.Fatalf("timed out waiting until %s", what)
		}
	}
}

func storedBytes(dir string) (total int64) {
	filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			total += info.Size()
		}
		return nil
	})
	return total
}
