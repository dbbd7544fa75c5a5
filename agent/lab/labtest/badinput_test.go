//go:build lab

package labtest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// oneLine reports whether text is a single error line from program, optionally followed by a hint.
func oneLine(program, text string) bool {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.HasPrefix(lines[0], program+": ") && (len(lines) == 1 || len(lines) == 2 && strings.HasPrefix(lines[1], "hint: "))
}

func TestMalformedManifestsAreRejected(t *testing.T) {
	l := startLab(t, 1)
	good := onePod("good", "Always", "sleep")
	bomb := "a: &a [x,x,x,x,x,x,x,x,x,x]\n"
	for c := 'b'; c < 'j'; c++ {
		bomb += fmt.Sprintf("%c: &%c [%s]\n", c, c, strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*%c,", c-1), 10), ","))
	}
	for desc, tt := range map[string]struct{ manifest, want string }{
		"an unknown field": {strings.Replace(good, "image:", "imago:", 1), "imago"},
		"an alias bomb":    {good + bomb, "values"},
		"20 MB":            {good + strings.Repeat("# nothing\n", 2<<20), "larger than 16 MiB"},
		"3 MB of brackets": {"a: " + strings.Repeat("[", 3<<20), "larger than 2 MiB"},
		"path traversal":   {strings.Replace(good, "name: good", "name: ../good", 1), "../good"},
		"invalid UTF-8":    {"kind: \xc3\x28\n", "UTF-8"},
		"integer overflow": {strings.Replace(good, "terminationGracePeriodSeconds: 2", "terminationGracePeriodSeconds: 99999999999999999999", 1), "terminationGracePeriodSeconds"},
	} {
		got := l.tryApply(tt.manifest)
		t.Logf("%s: %.300s", desc, strings.TrimSpace(got.err))
		if got.code != 2 || !strings.Contains(got.err, tt.want) || !oneLine("skein", got.err) || got.out != "" {
			t.Errorf("%s: exit code %d, want 2 and one line with %q\n%.2000s%.2000s", desc, got.code, tt.want, got.out, got.err)
		}
	}
	if n := len(l.pods("")); n != 0 {
		t.Errorf("got %d Pods, want none", n)
	}
	l.apply(good)
}

func TestMalformedImageArchivesAreRejected(t *testing.T) {
	l := startLab(t, 1)
	before := l.skein("image", "ls")
	archive := func(list ...*tar.Header) []byte {
		var out bytes.Buffer
		w := tar.NewWriter(&out)
		for _, h := range list {
			if err := w.WriteHeader(h); err != nil {
				t.Fatal(err)
			}
			if _, err := io.CopyN(w, zeroes{}, h.Size); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	compress := func(data []byte) []byte {
		var out bytes.Buffer
		w := gzip.NewWriter(&out)
		if _, err := w.Write(data); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	blob := "blobs/sha256/" + strings.Repeat("0", 64)
	complete := archive(&tar.Header{Name: blob, Size: 1 << 20, Mode: 0o600})
	for desc, data := range map[string][]byte{
		"truncated":          complete[:len(complete)/2],
		"wrong digest":       complete,
		"not an archive":     []byte(strings.Repeat("no tar ", 1000)),
		"decompression bomb": compress(archive(&tar.Header{Name: blob, Size: 96 << 20, Mode: 0o600})),
		"path traversal":     archive(&tar.Header{Name: "../../../../etc/canary", Size: 3, Mode: 0o600}, &tar.Header{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "/etc"}),
		"only special files": archive(&tar.Header{Name: "p", Typeflag: tar.TypeFifo}, &tar.Header{Name: "d", Typeflag: tar.TypeBlock, Devmajor: 8}),
	} {
		path := filepath.Join(t.TempDir(), "image.tar")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		got := l.try("image", "import", path)
		t.Logf("%s: %.300s", desc, strings.TrimSpace(got.err))
		if got.code != 1 || !oneLine("skein", got.err) {
			t.Errorf("%s: exit code %d, want 1 and one line\n%s%s", desc, got.code, got.out, got.err)
		}
	}
	if after := l.skein("image", "ls"); strings.Count(after, "\n") != strings.Count(before, "\n") {
		t.Errorf("the images have changed:\n%s\nfrom\n%s", after, before)
	}
	if _, err := os.Stat("/etc/canary"); err == nil {
		t.Error("an archive wrote outside the image store")
	}
}

type zeroes struct{}

func (zeroes) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestMissingCommandIsReportedInPodStatus(t *testing.T) {
	l := startLab(t, 1)
	l.apply(strings.Replace(onePod("lost", "Always"), "args: []", "command: [/no/such]", 1), "--no-wait")
	l.await(15*time.Second, "the Pod's status to report the reason", func() string {
		for _, c := range l.pod("lost").Status.ContainerStatuses {
			for _, text := range []string{messageIf(c.State.Waiting != nil, func() string { return c.State.Waiting.Message }), messageIf(c.LastTerminationState.Terminated != nil, func() string { return c.LastTerminationState.Terminated.Message })} {
				if strings.Contains(text, "/no/such") {
					return ""
				}
			}
		}
		return "no container status mentions the missing program"
	})
	contains(l, "describe", l.skein("describe", "pod", "lost"), "/no/such")
}

func messageIf(present bool, text func() string) string {
	if !present {
		return ""
	}
	return text()
}

// handshake connects with TLS and the given ALPN protocols but no client certificate, and returns
// what the server sends.
func (l *lab) handshake(protocols ...string) (received string, err error) {
	l.Helper()
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", fmt.Sprintf("127.0.0.1:%d", l.port),
		&tls.Config{InsecureSkipVerify: true, NextProtos: protocols, MinVersion: tls.VersionTLS13})
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := io.WriteString(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"); err != nil {
		return "", err
	}
	b := make([]byte, 64)
	n, err := c.Read(b)
	return string(b[:n]), err
}

func TestUnauthenticatedClientGetsNoData(t *testing.T) {
	l := startLab(t, 1)
	for _, protocols := range [][]string{
		{"skein-raft"}, {"skein-gossip"}, {"skein-node"}, {"skein-node", "h2"}, {"h2", "skein-raft"}, {"skein-join", "skein-node"}, {"skein-none"}, {"spdy/3"},
	} {
		if received, err := l.handshake(protocols...); err == nil || received != "" {
			t.Errorf("a client that offered %v without a certificate received %q", protocols, received)
		}
	}
	plain, err := net.DialTimeout("tcp", fmt.Sprintf("127.0.0.1:%d", l.port), 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	_ = plain.SetDeadline(time.Now().Add(5 * time.Second))
	_, _ = io.WriteString(plain, "GET / HTTP/1.1\r\nHost: skein\r\n\r\n")
	output, _ := io.ReadAll(plain)
	contains(l, "the response to plain HTTP", string(output), "400", "https://")
	udp, err := l.onHost("switch").Dial(t.Context(), "udp", "10.213.0.1:7373")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for i := range 1000 {
		if _, err := udp.Write(bytes.Repeat([]byte{byte(i)}, i)); err != nil {
			t.Fatalf("send datagram %d: %v", i, err)
		}
	}
	l.skein("get", "nodes")
	for name, n := range l.nodes() {
		if readiness(n) != "True AgentReady" {
			t.Errorf("node %s is %s, want it to stay ready", name, readiness(n))
		}
	}
}

// TestSecretsDoNotLeak searches output and files for the tokens and keys that the cluster created.
func TestSecretsDoNotLeak(t *testing.T) {
	l := startLab(t, 1)
	canaries := map[string]string{}
	for _, flags := range [][]string{nil, {"--role", "view"}, {"--role", "admin"}} {
		canaries[strings.Join(append([]string{"token"}, flags...), " ")] = l.token(flags...).Token
	}
	for _, file := range []string{"node.key", "sealing.key"} {
		text, err := os.ReadFile(filepath.Join(l.dir, "n1", "data", "identity", file))
		if err != nil {
			t.Fatal(err)
		}
		canaries[file] = strings.TrimSpace(string(text))
	}
	l.join(canaries["token"] + "x") // an almost valid token, so that the agent logs a rejection
	l.apply(onePod("web", "Always", "sleep"))
	output := l.agentLog("n1")
	for _, args := range [][]string{
		{"events", "-A"},
		{"describe", "node", "n1"},
		{"describe", "pod", "web"},
		{"get", "nodes", "-o", "yaml"},
		{"get", "pods", "-A", "-o", "json"},
		{"token", "ls"},
		{"token", "ls", "-o", "json"},
		{"status"},
		{"status", "-o", "json"},
	} {
		output += l.skein(args...)
	}
	for desc, canary := range canaries {
		if len(canary) < 16 {
			t.Fatalf("%s is %q, which is too short to search for", desc, canary)
		}
		if strings.Contains(output, canary) {
			t.Errorf("%s appears in plain text in the output", desc)
		}
	}
	err := filepath.WalkDir(l.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || strings.Contains(path, "/identity/") {
			return nil //nolint:nilerr // skip files that were deleted during the walk
		}
		data, err := os.ReadFile(path)
		for desc, canary := range canaries {
			if err == nil && bytes.Contains(data, []byte(canary)) {
				t.Errorf("%s appears in plain text in %s", desc, path)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestAgentFilesAreRootOnly(t *testing.T) {
	l := startLab(t, 1)
	for _, path := range []string{"", "data", "data/identity", "data/raft", "data/keeper", "data/containers", "data/images", "data/identity/node.key", "data/identity/sealing.key", "skein.sock", "agent.log"} {
		info, err := os.Stat(filepath.Join(l.dir, "n1", path))
		if err != nil {
			t.Error(err)
			continue
		}
		if path != "data/images" && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v, want no access for group and others", path, info.Mode())
		}
	}
}
