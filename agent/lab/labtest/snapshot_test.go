//go:build lab

package labtest

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// unsyncedFiles creates files without fsync. The links lead to files that only the host has.
const unsyncedFiles = `echo one >/data/version; echo one >/log/version
mkdir -p /data/dir/sub; echo nested >/data/dir/sub/file
ln -s /etc/passwd /data/dir/absolute
ln -s ../../../../../../../../../../../../../../../../etc /data/dir/relative`

func TestSnapshotsAndReverts(t *testing.T) {
	s := startSnapshotLab(t, "2G", "32Mi", "data", "log")
	s.shell(unsyncedFiles)
	first := strings.TrimSpace(s.skein("volume", "snapshot", "data", "-q"))
	s.shell("rm -r /data/dir")
	s.writeVersion("two")
	s.awaitSnapshots("data", first)
	s.awaitSnapshots("log", first)

	s.step("files can be copied", func() {
		s.expectVersionIn(first, "one")

		local := filepath.Join(s.TempDir(), "dir")
		s.show("cp", inSnapshot("data", first, "dir"), local)
		if got, err := os.ReadFile(filepath.Join(local, "sub", "file")); string(got) != "nested\n" {
			s.Errorf("the copied directory has %q (%v), want \"nested\"", got, err)
		}
	})

	s.step("links are not followed", func() {
		// A copy into a local directory skips such links, but an archive keeps them.
		got := s.describeArchive(s.skein("cp", inSnapshot("data", first, "dir"), "-"))
		want := map[string]string{
			"dir/sub/file": "nested\n",
			"dir/absolute": "link to /etc/passwd",
			"dir/relative": "link to " + strings.Repeat("../", 16) + "etc",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			s.Errorf("the archive (-want +got):\n%s", diff)
		}

		for _, path := range []string{"dir/absolute", "dir/relative/passwd"} {
			if got, failure := s.readFromSnapshot("data", first, path); failure == "" {
				s.Errorf("cp read %d bytes from %s, want an error", len(got), path)
			}
		}
	})

	s.step("the view role is refused", func() {
		server := fmt.Sprintf("https://127.0.0.1:%d", s.port)
		s.skein("ctx", "add", "viewer", "--server", server, "--token", s.token("--role", "view").Token)
		s.skein("ctx", "use", "viewer")
		defer s.skein("ctx", "use", "lab-"+name)

		s.skein("get", "pvc", "data")
		for _, args := range [][]string{
			{"volume", "snapshot", "data"},
			{"volume", "snapshot", "data", "--list"},
			{"volume", "snapshot", "data", "--delete", first},
			revertArgs("data", first),
			{"cp", inSnapshot("data", first, "version"), "-"},
		} {
			s.expectError(6, "", args...)
		}
	})

	s.step("the snapshot survives a power cut of the primary", func() {
		primary, _ := s.awaitMirrors()
		s.lab.lab("kill", primary)
		s.readyPod("db", primary)
		s.expectVersion("two")
		s.awaitSnapshots("data", first)
		s.expectVersionIn(first, "one")

		s.lab.lab("heal")
		s.awaitCluster()
		s.awaitMirrors()
	})

	s.step("a revert can be undone, and a snapshot can be deleted", func() {
		second := s.revert(first)
		s.expectVersion("one")
		s.shell("test -f /data/dir/sub/file")

		third := s.revert(second)
		s.expectVersion("two")
		s.shell("test ! -e /data/dir")
		s.mirrored("data").checkCopies()

		s.show("volume", "snapshot", "log", "--delete", second)
		s.awaitSnapshots("data", first, third)
		s.awaitSnapshots("log", first, third)
		if got, failure := s.readFromSnapshot("data", second, "version"); failure == "" {
			s.Errorf("cp read %q from a deleted snapshot", got)
		}
		s.expectVersionIn(first, "one") // it was read through the deleted one
	})

	s.step("a directory volume has snapshots too", func() {
		s.skein("run", "plain", "--image", "skein/demo:v1", "--volume", "plain:/data,size=16Mi")
		s.skein("volume", "snapshot", "plain", "--name", "empty")
		s.awaitSnapshots("plain", "empty")
	})
}

// expectRefusal checks that a command fails, and that its error or hint contains want.
func (l *lab) expectRefusal(want string, args ...string) {
	l.Helper()
	got := l.try(args...)
	if got.code == 0 || !strings.Contains(got.err, want) {
		l.Fatalf("skein %s: exit code %d, want an error with %q\n%s%s", strings.Join(args, " "), got.code, want, got.out, got.err)
	}
}

// describeArchive returns the contents of the files and the targets of the links in a tar archive.
func (l *lab) describeArchive(archive string) map[string]string {
	l.Helper()
	entries := map[string]string{}
	for r := tar.NewReader(strings.NewReader(archive)); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		l.check(err)

		path := filepath.Clean(header.Name)
		switch header.Typeflag {
		case tar.TypeSymlink:
			entries[path] = "link to " + header.Linkname
		case tar.TypeReg:
			content, err := io.ReadAll(r)
			l.check(err)
			entries[path] = string(content)
		}
	}
}
