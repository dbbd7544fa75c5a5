package provision

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/sshshell"
)

func TestSignatureRequiresPackage(t *testing.T) {
	t.Parallel()
	w := newWorld()
	w.enroll(w.hosts...)
	r := &runner{}

	if rel, err := r.findRelease(t.Context(), release.Options{}, w.hosts); rel != nil || err != nil {
		t.Errorf("without a key, findRelease = %v, %v, want no release and no error", rel, err)
	}
	if _, err := r.findRelease(t.Context(), release.Options{Keys: make([]ssh.PublicKey, 1)}, w.hosts); !errors.Is(err, release.ErrNotFound) {
		t.Errorf("with a key, findRelease returned %v, want %v", err, release.ErrNotFound)
	}
}

func TestHostRunsOnlyTheVerifiedPackage(t *testing.T) {
	dir := t.TempDir()
	// The skeind in each archive creates a file when it runs. The ssh starts a local shell.
	setup := exec.CommandContext(t.Context(), "sh", "-ec", `
		root=skein-1.0.0-linux-amd64
		mkdir -p bin $root/bin
		for name in verified swapped; do
			printf '#!/bin/sh\ntouch ../%s.ran\n' $name >$root/bin/skeind
			tar -czf $name.tar.gz $root
		done
		head -c 100 /dev/zero >>swapped.tar.gz # a shorter file would already fail the upload
		printf '#!/bin/sh\nfor command; do :; done\nexec sh -c "$command"\n' >bin/ssh
		chmod +x bin/ssh`)
	setup.Dir = dir
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Setenv("PATH", filepath.Join(dir, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"))

	file := filepath.Join(dir, "verified.tar.gz")
	rel, err := release.Resolve(t.Context(), release.Options{Source: file})
	if err != nil {
		t.Fatal(err)
	}
	defer rel.Close()

	// stage uploads the release to a new host, and reports whether the named skeind ran there.
	stage := func(name string) (bool, error) {
		r, err := newRunner(&cmdutil.Session{Redraw: io.Discard}, Options{}, []string{"host.invalid"})
		if err != nil {
			t.Fatal(err)
		}
		defer r.close()

		h := r.hosts[0]
		h.machine = "x86_64"
		h.work = filepath.Join(dir, name+".work")
		h.shell, err = sshshell.Open(t.Context(), h.dest, r.ssh)
		if err != nil {
			t.Fatal(err)
		}

		err = r.stage(t.Context(), h, rel)
		_, statErr := os.Stat(filepath.Join(dir, name+".ran"))
		return statErr == nil, err
	}
	if ran, err := stage("verified"); !ran || err != nil {
		t.Fatalf("verified package: ran = %t, error = %v, want it to run", ran, err)
	}

	if err := os.Rename(filepath.Join(dir, "swapped.tar.gz"), file); err != nil {
		t.Fatal(err)
	}
	if ran, err := stage("swapped"); ran || err == nil || !strings.Contains(err.Error(), "checksum mismatch") {
		t.Errorf("swapped package: ran = %t, error = %v, want a checksum mismatch before it runs", ran, err)
	}
}
