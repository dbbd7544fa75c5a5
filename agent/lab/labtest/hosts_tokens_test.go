//go:build lab && hosts

package labtest

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

// tokenPattern matches join tokens and user tokens. It is also valid for "grep -E".
var tokenPattern = regexp.MustCompile(`skein[a-z]*1-[a-z2-7]{80}`)

// onWorkstation runs a shell command on the workstation and returns its output.
func (l *hostLab) onWorkstation(command string) string {
	l.Helper()
	got := l.do(l.command("sh", "-ec", command))
	if got.code != 0 {
		l.Fatalf("%s: exit code %d, want 0\n%s%s", command, got.code, got.out, got.err)
	}
	return got.out
}

// watchCommandLines samples the processes of the hosts and the workstation, and collects command
// lines that contain a token as the keys of the map. A very short process may escape it, but sudo
// also logs its commands to the journal.
func (l *hostLab) watchCommandLines() *sync.Map {
	found := &sync.Map{}
	ctx, cancel := context.WithCancel(context.Background())
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			entries, _ := os.ReadDir("/proc")
			for _, e := range entries {
				if line, _ := os.ReadFile(filepath.Join("/proc", e.Name(), "cmdline")); tokenPattern.Match(line) && belongsToLab(e.Name()) {
					found.Store(strings.ReplaceAll(string(line), "\x00", " "), true)
				}
			}
		}
	})
	l.Cleanup(func() { cancel(); sampler.Wait() })
	return found
}

func belongsToLab(pid string) bool {
	cgroup, _ := os.ReadFile(filepath.Join("/proc", pid, "cgroup"))
	own, _ := os.Stat(filepath.Join("/proc", pid, "ns/net"))
	station, _ := os.Stat(workstation().Path)
	return strings.Contains(string(cgroup), "/skein-lab/"+name+"/") || os.SameFile(own, station)
}

// findTokens lists the places on a host that contain a token.
func (l *hostLab) findTokens(host string) string {
	l.Helper()
	return l.ssh(host, `export LC_ALL=C; pattern='`+tokenPattern.String()+`'
		journalctl --sync
		journalctl --all --output export | grep -aqE "$pattern" && echo journal
		find /etc /home /root /run /tmp /usr/local /var /var/lib -xdev -type f -size -80M ! -path '/var/log/journal/*' -print0 | sort -zu | xargs -0 grep -lsE "$pattern" || true`)
}

// expectNoTokens checks the hosts' journals and files, and the command lines seen so far. It then
// exposes a token in each of these places, to prove that the search works.
func (l *hostLab) expectNoTokens(commandLines *sync.Map, hosts ...string) {
	l.Helper()
	for _, host := range hosts {
		if got := l.findTokens(host); got != "" {
			l.Errorf("%s has a token in:\n%s", host, got)
		}
	}
	for line := range commandLines.Range {
		l.Errorf("a command line had a token: %s", line)
	}

	for _, flag := range []string{"--uses=1", "--role=admin"} {
		if token := l.skein("token", "create", "--quiet", flag); !tokenPattern.MatchString(token) {
			l.Fatalf("the pattern does not match the token %s", token)
		}
	}
	token := strings.TrimSpace(l.skein("token", "create", "--quiet"))
	l.ssh(hosts[0], "echo "+token+" | tee /var/lib/exposed | systemd-cat; sh -c 'sleep 2; :' "+token)
	if got := l.findTokens(hosts[0]); got != "journal\n/var/lib/exposed" {
		l.Errorf("an exposed token was found in %q, want the journal and /var/lib/exposed", got)
	}
	if _, ok := commandLines.Load("sh -c sleep 2; : " + token + " "); !ok {
		l.Error("a token that was exposed in a command line was not found")
	}
}
