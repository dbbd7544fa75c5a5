//go:build lab && hosts

package labtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// hostLab is a lab of empty hosts, h1 to hN. Its skein and ssh commands run on the workstation.
type hostLab struct{ *lab }

// startHosts starts a lab of hosts, passing flags to "lab hosts up".
func startHosts(t *testing.T, hosts int, flags ...string) *hostLab {
	t.Helper()
	l := &hostLab{newLab(t)}
	l.hosts = true
	l.hostCommand("up", append([]string{"--image", "../../../.cache/hosts", "--hosts", fmt.Sprint(hosts)}, flags...)...)
	t.Cleanup(func() {
		for i := 1; t.Failed() && i <= hosts; i++ {
			got := l.trySSH(fmt.Sprint("h", i), "journalctl --unit 'skein*' --lines 40 --no-pager")
			l.Logf("journal of h%d\n%s%s", i, got.out, got.err)
		}
	})
	return l
}

// hostCommand runs `skeind lab hosts`.
func (l *hostLab) hostCommand(subcommand string, args ...string) {
	l.Helper()
	l.skeind(append([]string{"lab", "hosts", subcommand, "--name", name}, args...)...)
}

// publicAddress returns the address at which the workstation reaches a host.
func publicAddress(host string) string { return "203.0.113." + strings.TrimPrefix(host, "h") }

func workstation() place.Place { return place.Node(name, "workstation") }

// trySSH runs a script on a host, such as h1 or admin@h1. The script stops at the first error.
func (l *hostLab) trySSH(host, script string) result {
	l.Helper()
	cmd := l.command("ssh", "-o", "BatchMode=yes", "-o", "ServerAliveInterval=5", host, "sh -e")
	cmd.Stdin = strings.NewReader(script)
	return l.do(cmd)
}

// ssh is like trySSH, but returns the trimmed output. It fails the test if the script fails.
func (l *hostLab) ssh(host, script string) string {
	l.Helper()
	got := l.trySSH(host, script)
	if got.code != 0 {
		l.Fatalf("on %s, %s: exit code %d, want 0\n%s%s", host, script, got.code, got.out, got.err)
	}
	return strings.TrimSpace(got.out)
}

// testPackages returns the directory that "make test-packages" wrote for a kind: current, next,
// crashing or the commit of a release.
func testPackages(kind string) string { return filepath.Join(bin, "test-packages", kind) }

// install runs install.sh on a host with the test package of a kind. suffix is .deb or .tar.gz.
func (l *hostLab) install(host, kind, suffix string) {
	l.Helper()
	files, _ := filepath.Glob(filepath.Join(testPackages(kind), "*"+suffix))
	if len(files) != 1 {
		l.Fatalf(`found %d %s files in %s, want 1: run "make test-packages"`, len(files), suffix, testPackages(kind))
	}
	l.ssh(host, "mkdir /tmp/install")
	if got := l.do(l.command("scp", files[0], filepath.Join(testPackages(kind), "SHA256SUMS"), "../../../install.sh", host+":/tmp/install")); got.code != 0 {
		l.Fatalf("copy the package to %s: %s", host, got.err)
	}
	l.ssh(host, "sh /tmp/install/install.sh /tmp/install/*"+suffix+" </dev/null; rm -r /tmp/install")
}

func (l *hostLab) enableFirewall(host string) {
	l.Helper()
	l.ssh(host, "ufw allow 22/tcp; ufw --force enable")
}

const readBootID = "cat /proc/sys/kernel/random/boot_id"

// awaitBoot waits until a host has finished a boot with another ID than before.
func (l *hostLab) awaitBoot(host, before string) {
	l.Helper()
	l.await(3*time.Minute, host+" to boot", func() string {
		got := l.trySSH(host, "systemctl is-system-running --quiet --wait; "+readBootID)
		if got.code != 0 || strings.TrimSpace(got.out) == before {
			return fmt.Sprint(got)
		}
		return ""
	})
}
