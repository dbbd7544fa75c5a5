//go:build lab && hosts

package labtest

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// upArgs returns the arguments of "skein cluster up" with the current build.
func upArgs(args ...string) []string {
	return slices.Concat([]string{"cluster", "up", "--package", testPackages("current"), "--set", "SKEIN_DEMO_IMAGES=true"}, args)
}

// expectOutput runs skein, and checks its exit code and that it prints each text.
func (l *hostLab) expectOutput(code int, args []string, texts ...string) {
	l.Helper()
	got := l.try(args...)
	l.Logf("skein %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	if got.code != code {
		l.Fatalf("exit code %d, want %d", got.code, code)
	}
	for _, text := range texts {
		if !strings.Contains(got.out+got.err, text) {
			l.Errorf("the output lacks %q", text)
		}
	}
}

// local runs a script on the workstation, in its home directory.
func (l *hostLab) local(script string) string {
	l.Helper()
	got := l.do(l.command("sh", "-ec", "cd; "+script))
	if got.code != 0 {
		l.Fatalf("%s: exit code %d, want 0\n%s%s", script, got.code, got.out, got.err)
	}
	return strings.TrimSpace(got.out)
}

const askSudoPassword = "echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin; echo admin:open-sesame | chpasswd"

func TestHostsRefuseBadInput(t *testing.T) {
	l := startHosts(t, 3)
	l.enableFirewall("h1")
	l.ssh("h2", askSudoPassword)
	home := l.local(`
		echo "203.0.113.1 $(cat .ssh/id_ed25519.pub)" >changed
		for arch in amd64 arm64; do
			mkdir -p skein-1.0.0-linux-$arch/bin
			printf '\177ELF' >skein-1.0.0-linux-$arch/bin/skeind
			tar -czf $arch.tar.gz skein-1.0.0-linux-$arch
		done
		pwd`)
	debs, _ := filepath.Glob(testPackages("current") + "/*.deb")
	up := func(args ...string) []string { return upArgs(append(args, "--yes")...) }
	from := func(file string, args ...string) []string {
		return append([]string{"cluster", "up", "--yes", "--package", file, "h1"}, args...)
	}
	const footprint = "ls -d /usr/bin/skeind /usr/local/bin/skeind /etc/skein /var/lib/skein /var/tmp/skein* 2>/dev/null || true; ufw status"
	before := l.ssh("h1", footprint)

	for _, tt := range []struct {
		name, setup, undo string // the scripts run on h3
		args              []string
		code              int
		want              []string
	}{
		{name: "hostile host names", args: append(up("h1"), "--", "-oProxyCommand=id", "h2;id"), code: 2, want: []string{`invalid host "-oProxyCommand=id"`, `invalid host "h2;id"`}},
		{name: "unknown host key", args: up("h1", "-o", "UserKnownHostsFile="+home+"/none"), code: 1, want: []string{"h1: cannot log in", "Host key verification failed"}},
		{name: "changed host key", args: up("h1", "-o", "UserKnownHostsFile="+home+"/changed"), code: 1, want: []string{"has changed", "Host key verification failed"}},
		{name: "sudo needs a password", args: up("h1", "admin@h2"), code: 1, want: []string{"admin@h2: admin cannot become root", "a password is required", "in a terminal"}},
		{name: "two names for one host", args: up("h1", "admin@203.0.113.1"), code: 1, want: []string{"admin@203.0.113.1: this is the same host as h1", "1 check failed"}},
		{name: "wrong checksum", args: from(debs[0], "--sha256", strings.Repeat("0", 64)), code: 1, want: []string{"checksum mismatch"}},
		{name: "wrong architecture", args: from(home + "/arm64.tar.gz"), code: 1, want: []string{"h1: the host needs a .deb file for the architecture amd64"}},
		{name: "program that does not run", args: from(home + "/amd64.tar.gz"), code: 1, want: []string{"h1: run skeind from the package"}},
		{name: "release without these commands", args: from(testPackages(release030)), code: 1, want: []string{"from a release before 0.7.0"}},
		{name: "release before the previous one", args: from(testPackages(release060)), code: 1, want: []string{"the package is from a release before 0.7.0"}},
		{
			name: "equal host names and a full disk", setup: "hostname h1; mount -t tmpfs -o size=4k full /var/tmp; head -c 4096 /dev/zero >/var/tmp/full", undo: "hostname h3; umount /var/tmp",
			args: up("h1", "h3"), code: 1, want: []string{"h3: it has the same name as h1", "h3: not enough disk space: /var/tmp", "2 checks failed"},
		},
		{
			name: "a port in use, an overlap and blocked packets",
			setup: `systemd-run --quiet --unit squatter systemd-socket-activate --listen 7373 --accept true; ip route add 10.96.5.0/24 dev eth0
				nft 'add table ip provider; add chain ip provider out { type filter hook output priority 0; }; add rule ip provider out udp dport 51820 drop'`,
			undo: "systemctl stop squatter; ip route del 10.96.5.0/24; nft delete table ip provider",
			args: up("h1", "h3"), code: 1,
			want: []string{"h3: TCP port 7373 is in use", "overlaps the Service range", "h1: h3 cannot reach 203.0.113.1 at UDP port 51820", "3 checks failed"},
		},
		{
			name:  "another tunnel has WireGuard's port",
			setup: "systemd-run --quiet --unit vpn systemd-socket-activate --datagram --listen 127.0.0.1:51820 true", undo: "systemctl stop vpn",
			args: up("h1", "h3"), code: 1, want: []string{"h3: cannot encrypt Pod traffic with WireGuard: UDP port 51820", "1 check failed"},
		},
		{
			name: "an IPv6 address", setup: "echo SKEIN_ADVERTISE=2001:db8::3 >/etc/default/skein", undo: "rm /etc/default/skein",
			args: up("h3"), code: 1, want: []string{"h3: it would advertise the IPv6 address 2001:db8::3"},
		},
		{name: "invalid setting", args: up("h1", "--set", "SKEIN_POD_NETWORK=fast"), code: 1, want: []string{"must be auto, tunnel or direct"}},
		{name: "no confirmation", args: upArgs("h1"), code: 2, want: []string{"pass --yes"}},
		{name: "dry run", args: up("h1", "h3", "--dry-run"), want: []string{"allow from 203.0.113.3 to any port 51820 proto udp", "encrypted with WireGuard"}},
	} {
		l.step(tt.name, func() {
			l.ssh("h3", tt.setup)
			l.expectOutput(tt.code, tt.args, tt.want...)
			l.ssh("h3", tt.undo)
			if after := l.ssh("h1", footprint) + l.local("ls -d .config/skein .kube none 2>/dev/null || true"); after != before {
				l.Errorf("h1 and the workstation changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// onTerminal runs skein on a terminal, and returns its exit code and output. dialog has pairs of a
// prompt and its answer.
func (l *hostLab) onTerminal(args []string, dialog ...string) (int, string) {
	l.Helper()
	master, slave, err := openPTY()
	if err != nil {
		l.Fatal(err)
	}
	defer master.Close()
	cmd := l.command("skein", args...)
	cmd.Stdin = slave
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		l.Fatal(err)
	}
	slave.Close()
	defer time.AfterFunc(3*time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
	var screen []byte
	for buf, answered := make([]byte, 4096), 0; ; {
		n, err := master.Read(buf)
		if err != nil {
			break
		}
		screen = append(screen, buf[:n]...)
		if len(dialog) > 0 && bytes.Contains(screen[answered:], []byte(dialog[0])) {
			fmt.Fprintln(master, dialog[1])
			dialog = dialog[2:]
			answered = len(screen)
		}
	}
	_ = cmd.Wait()
	if len(dialog) > 0 {
		l.Errorf("the prompt %q did not appear in:\n%s", dialog[0], screen)
	}
	return cmd.ProcessState.ExitCode(), string(screen)
}

func TestHostsResumeAfterFailures(t *testing.T) {
	l := startHosts(t, 4, "--private")
	for _, host := range []string{"h1", "h2"} {
		l.ssh(host, askSudoPassword+`
			echo 'Authorized use only.' >/etc/banner; echo 'Banner /etc/banner' >/etc/ssh/sshd_config.d/banner.conf; systemctl reload ssh
			sed -i '1i printf "Welcome back"; export SKEIN_SERVER=https://127.0.0.1:1' /home/admin/.bashrc /root/.bashrc`)
	}
	l.ssh("h2", `hostname Web-2; echo '127.0.1.2 Web-2' >>/etc/hosts; printf '# Mine.\nSKEIN_LABEL="disk=ssd"' >/etc/default/skein; chmod 600 /etc/default/skein`)
	// h3 has Docker's firewall rules. Its SSH sessions end when its agent first starts.
	l.ssh("h3", `
		ln -s /bin/true /usr/bin/dockerd; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP
		mkdir /etc/systemd/system/skein.service.d
		cat >/usr/local/bin/hang-up <<-'END'
			[ ! -e /hung-up ] || exit 0
			touch /hung-up
			kill $(ps -o pid= --ppid "$(systemctl show --value --property MainPID ssh)")
			exit 1
		END
		printf '[Service]\nExecStartPre=sh /usr/local/bin/hang-up\n' >/etc/systemd/system/skein.service.d/hang-up.conf`)
	expectCluster := func(want ...string) {
		l.Helper()
		for _, name := range want {
			l.awaitNode(time.Minute, name, "True AgentReady")
		}
		if tokens := l.skein("token", "ls"); len(l.nodes()) != len(want) || strings.Count(tokens, "admin") != 1 || l.skein("ctx", "ls", "-q") != "default\n" {
			l.Fatalf("got %d nodes, the contexts %q and the tokens\n%s\nwant %d nodes, one context and one admin token", len(l.nodes()), l.skein("ctx", "ls", "-q"), tokens, len(want))
		}
	}

	l.step("SSH drops in the middle", func() {
		l.local("ssh-keygen -q -R 203.0.113.3 -f .ssh/known_hosts")
		code, screen := l.onTerminal(upArgs("admin@h1", "admin@h2", "h3"),
			"password for admin on h1", "wrong", "password for admin on h1", "open-sesame", "continue connecting", "yes", "Continue?", "y")
		if code != 1 || !strings.Contains(screen, "h3: the SSH connection was lost") || !strings.Contains(screen, "same command again") {
			l.Fatalf("exit code %d, want 1 and a lost connection\n%s", code, screen)
		}
		l.expectOutput(0, upArgs("h3", "h2", "h1", "--yes"), "existing cluster of h2", "the network test passed")
		expectCluster("h1", "web-2", "h3")
		l.expectMirroredByDefault(true)
		if got := l.nodes()["web-2"].Labels["disk"]; got != "ssd" {
			l.Errorf("the label from the user's settings is %q, want ssd", got)
		}
		l.ssh("h2", `grep -qx '# Mine.' /etc/default/skein; test "$(stat -c %a /etc/default/skein)" = 600; ! journalctl | grep -q open-sesame`)
		l.ssh("h3", "iptables -C FORWARD -j SKEIN-FORWARD")
	})

	l.step("the first host loses its disk", func() {
		l.awaitVoters(3)
		l.ssh("h1", "systemctl stop skein; skeind cleanup --yes --volumes; systemctl start --no-block skein")
		l.expectOutput(1, upArgs("h1", "--yes", "--name", "other"), "refusing to create a second one")
		l.await(time.Minute, "h1 to be down", func() string {
			if got := l.ssh("h3", "skein get node h1 --no-headers"); strings.Contains(got, " Ready") {
				return got
			}
			return ""
		})
		l.expectOutput(0, upArgs("h1", "h2", "h3", "--yes"), "remove the old node h1")
		expectCluster("h1", "web-2", "h3")
	})

	l.step("a revoked token is replaced", func() {
		l.ssh("h3", `skein token revoke "$(skein token ls | awk '/admin/ { print $1 }')"`)
		l.expectOutput(0, upArgs("h3"))
		expectCluster("h1", "web-2", "h3")
	})

	l.step("a downgrade is refused", func() {
		l.expectOutput(1, []string{"cluster", "up", "--yes", "--package", testPackages(release070), "h3"}, "would be a downgrade")
	})

	l.step("another cluster is left alone", func() {
		l.expectOutput(1, upArgs("h4", "--yes"), "also list one of its nodes")
		l.ssh("h4", "nft 'add table ip provider; add chain ip provider in { type filter hook input priority 0; }; add rule ip provider in iifname eth0 tcp dport 7373 reject'")
		l.expectOutput(0, upArgs("h4", "--yes", "--name", "other"), "cannot reach the API of any node", "allow TCP port 7373")
		l.expectOutput(1, upArgs("h1", "h4", "--yes"), "h4: the host is a node of another cluster than h1")
		l.skein("ctx", "rm", "other")
		l.skein("ctx", "use", "default")
		expectCluster("h1", "web-2", "h3")
	})

	l.step("an upgrade stops at the first node that fails", func() {
		l.expectOutput(1, []string{"cluster", "up", "--yes", "--package", testPackages("crashing"), "h1", "h2", "h3"}, "no further node was upgraded")
		var versions string
		for _, host := range []string{"h1", "h2", "h3"} {
			versions += l.ssh(host, "skeind version") + "\n"
		}
		if strings.Count(versions, "v99.0.0") != 1 {
			l.Errorf("got these versions, want the new one on exactly one host:\n%s", versions)
		}
	})
}

func TestHostsGrowAndShrink(t *testing.T) {
	l := startHosts(t, 2, "--private")
	const findOrders = "cat $(find /var/lib/skein/persistent -name orders) </dev/null"

	l.step("one node, then two", func() {
		l.expectOutput(0, upArgs("h1", "--yes", "--no-mirror", "--pod-cidr", "172.24.0.0/14"), "this one has 1")
		l.skein("run", "db", "--image", "skein/demo:v1", "--volume", "data:/srv,size=10Mi")
		l.ssh("h1", `echo 42 >"$(ls -d /var/lib/skein/persistent/*/data)/orders"`)
		l.apply(`{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "each"}, "spec": {"selector": {"matchLabels": {"app": "each"}},
			"template": {"metadata": {"labels": {"app": "each"}}, "spec": {"containers": [{"name": "main", "image": "skein/demo:v1"}]}}}}`)
		l.expectOutput(0, upArgs("h2", "h1", "--yes"), "172.24.0.0/14 for Pods", "this one has 2")
		l.expectMirroredByDefault(false)
	})

	l.step("remove the only voter", func() {
		l.expectOutput(0, []string{"cluster", "rm", "h1", "--yes"}, "point the context default at https://203.0.113.2:7373")
		if pods := l.pods("app=db"); len(l.nodes()) != 1 || len(pods) != 1 || pods[0].Spec.NodeName != "h2" || l.ssh("h2", findOrders) != "42" {
			l.Errorf("got the nodes\n%s\nand the Pods\n%s\nwant only h2, with the database and its data", l.skein("get", "nodes"), l.skein("get", "pods", "-o", "wide"))
		}
		l.local("grep -q https://203.0.113.2:7373 .kube/config")
		l.ssh("h1", "test ! -e /var/lib/skein; ! grep -E '^SKEIN_(JOIN|ADVERTISE)' /etc/default/skein")
	})

	l.step("remove the last node", func() {
		rm := []string{"cluster", "rm", "h2", "--yes"}
		l.expectOutput(5, rm, "the only node")
		l.expectOutput(1, append(rm, "--force"), "--volumes")
		if got := l.ssh("h2", "systemctl is-active --quiet skein; "+findOrders); got != "42" {
			l.Errorf("after the refusal, the volume has %q, want 42", got)
		}
		l.expectOutput(0, append(rm, "--force", "--volumes"), "delete the cluster")
		l.expectOutput(0, upArgs("h1", "h2", "--yes"), "create a new cluster")
	})
}

func TestHostsReplaceSingleServer(t *testing.T) {
	l := startHosts(t, 2)
	l.expectOutput(0, upArgs("h1", "--yes"), "one copy each")
	l.skein("run", "db", "--image", "skein/demo:v1", "--volume", "data:/srv,size=10Mi")
	home := l.local("echo 42 >orders; pwd")
	l.skein("cp", home+"/orders", l.pods("app=db")[0].Name+":/srv/orders")

	l.expectOutput(0, upArgs("h1", "h2", "--yes"), "keep one copy", "witness")
	l.expectOutput(0, []string{"status"}, "has volumes with one copy (data)")
	l.expectOutput(0, []string{"cluster", "rm", "h1", "--yes"})

	l.skein("rollout", "status", "deploy/db")
	l.skein("cp", l.pods("app=db")[0].Name+":/srv/orders", home+"/moved")
	l.local("cmp orders moved")
}
