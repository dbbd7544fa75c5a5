//go:build lab && hosts

package labtest

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// checkIsolation stops the test unless a host is isolated from this machine. Each check would be
// harmless without the protection.
func (l *hostLab) checkIsolation(host string) {
	l.Helper()
	for _, kind := range []string{"pid", "mnt", "net", "uts", "ipc", "cgroup"} {
		own, err := os.Readlink("/proc/1/ns/" + kind)
		self, _ := os.Readlink("/proc/self/ns/" + kind)
		if got := l.ssh(host, "readlink /proc/self/ns/"+kind); got == self || err == nil && got == own {
			l.Errorf("%s shares the namespace %s with this machine", host, got)
		}
	}
	// Every process of the host inherits the bounding set of its PID 1.
	bounding, err := strconv.ParseUint(l.ssh(host, "sed -n 's/^CapBnd:\t//p' /proc/1/status"), 16, 64)
	if err != nil {
		l.Fatal(err)
	}
	for action, bit := range map[string]int{
		"load modules": unix.CAP_SYS_MODULE, "set the clock": unix.CAP_SYS_TIME, "reboot the machine": unix.CAP_SYS_BOOT, "access hardware": unix.CAP_SYS_RAWIO,
	} {
		if bounding&(1<<bit) != 0 {
			l.Errorf("%s has the capability to %s", host, action)
		}
	}
	for key, writable := range map[string]bool{"vm/swappiness": false, "kernel/panic": false, "fs/file-max": false, "net/ipv4/ip_forward": true} {
		got := l.trySSH(host, "value=$(cat /proc/sys/"+key+"); echo $value >/proc/sys/"+key)
		if writable && got.code != 0 || !writable && !strings.Contains(got.err, "Read-only file system") {
			l.Errorf("write the current value of %s on %s: %v, want writable = %v", key, host, got, writable)
		}
	}
	if got := l.ssh(host, `for f in /proc/sysrq-trigger /sys/power/state /sys/kernel /dev/kmsg /dev/console /dev/rtc* /dev/watchdog* /dev/[sv]da /dev/nvme*; do
		[ ! -w $f ] || echo $f; done`); got != "" {
		l.Errorf("%s can write to %s", host, got)
	}
	private := l.TempDir()
	if got := l.trySSH(host, "test -e "+private); got.code != 1 {
		l.Errorf("%s sees this machine's directory %s: %v", host, private, got)
	}
	if l.Failed() {
		l.FailNow()
	}
}

func TestHostsAreIsolatedAndBoot(t *testing.T) {
	l := startHosts(t, 2, "--private")
	l.checkIsolation("h1")
	if got := l.ssh("admin@h2", "sudo -n hostname; cat /proc/1/comm; ip -o -4 route get 10.213.0.1 | grep -o 'src [0-9.]*'"); got != "h2\nsystemd\nsrc 10.213.0.2" {
		t.Errorf("name, init and private address of h2: got %q", got)
	}

	l.enableFirewall("h1")
	l.install("h1", "current", ".deb")
	l.ssh("h1", `printf 'SKEIN_INIT=true\nSKEIN_DEMO_IMAGES=true\n' >/etc/default/skein
		systemctl enable --now skein
		skein run web --image skein/demo:v1 --port 8080`)
	if got := l.trySSH("h2", "test -e /usr/bin/skeind -o -e /var/lib/skein"); got.code != 1 {
		t.Errorf("h2 has the files of h1: %v", got)
	}

	for _, restart := range []func(){
		func() { l.trySSH("h1", "systemctl reboot") }, // the connection may close first
		func() { l.hostCommand("kill", "h1"); l.hostCommand("start", "h1") },
	} {
		boot := l.ssh("h1", "ip link add leftover type bridge; touch /run/leftover; "+readBootID)
		pod := l.ssh("h1", "ps -o lstart=,pid= -C demo")
		restart()
		l.awaitBoot("h1", boot)
		l.ssh("h1", "test ! -e /sys/class/net/leftover; test ! -e /run/leftover; ufw status | grep -q 'Status: active'")
		l.await(time.Minute, "one new container", func() string {
			if got := l.trySSH("h1", "ps -o lstart=,pid= -C demo"); strings.Count(got.out, "\n") != 1 || strings.TrimSpace(got.out) == pod {
				return "containers: " + got.out
			}
			return ""
		})
	}

	l.trySSH("h2", "systemctl poweroff")
	l.await(time.Minute, "h2 to stay off", func() string {
		if got := l.do(l.command("skeind", "lab", "status", "--name", name)); !strings.Contains(got.out, "h2    off") {
			return got.out + got.err
		}
		return ""
	})
	for want, args := range map[string][]string{
		"has hosts and cannot also have nodes": {"up"},
		"has hosts, not nodes":                 {"kill", "h1"},
		`has no host "h3"`:                     {"hosts", "kill", "h3"},
		"cannot shrink":                        {"hosts", "up", "--hosts", "1"},
	} {
		if got := l.do(l.command("skeind", append(append([]string{"lab"}, args...), "--name", name)...)); got.code != 2 || !strings.Contains(got.err, want) {
			t.Errorf("skeind lab %v: got %v, want exit code 2 and %q", args, got, want)
		}
	}
}
