package payload

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// script writes a program that prints a text.
func script(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho '"+text+"'\n"), 0o755); err != nil { //nolint:gosec // it is to be executed
		t.Fatal(err)
	}
	return path
}

func TestWhatIsNotCarriedIsFoundBesideOrInPATH(t *testing.T) {
	beside, path := t.TempDir(), t.TempDir()
	t.Setenv("PATH", path+":/usr/bin:/bin")
	f := finder{carried: fstest.MapFS{}, beside: beside}
	if _, _, err := f.runc(t.Context(), ""); f.look("runc") == "" {
		var missing *MissingError
		if !errors.As(err, &missing) || !strings.Contains(missing.Hint(), "--runc FILE") {
			t.Errorf("without any runc: %v, want an error that leads on", err)
		}
	}
	script(t, path, "runc", "runc version 1.1.5+ds1")
	if _, version, err := f.runc(t.Context(), ""); err != nil || version != "1.1.5+ds1" {
		t.Errorf("in PATH: version %q, %v", version, err)
	}
	script(t, beside, "runc", "runc version 1.3.0")
	program, version, err := f.runc(t.Context(), "")
	if err != nil || version != "1.3.0" {
		t.Fatalf("beside skeind: version %q, %v", version, err)
	}
	if data, err := program(); err != nil || !strings.Contains(string(data), "1.3.0") {
		t.Errorf("its program is %q, %v", data, err)
	}
}

func TestWhichProgramsWillDoAsRunc(t *testing.T) {
	f := finder{carried: fstest.MapFS{"files/runc.zst": {Data: []byte("carried")}}}
	for says, want := range map[string]string{ // version, or a part of the refusal
		"runc version 1.1.0":         "1.1.0",
		"runc version 2.0.0-rc.1":    "2.0.0-rc.1",
		"crun version 1.14":          "1.14 (crun)",
		"runc version 1.0.3":         "needs 1.1 or newer",
		"runc version unknown":       "needs 1.1 or newer",
		"I am something else":        "is no runc",
		"usage: something --verbose": "is no runc",
	} {
		_, version, err := f.runc(t.Context(), script(t, t.TempDir(), "other", says))
		if err != nil {
			version = err.Error()
		}
		if !strings.Contains(version, want) {
			t.Errorf("%q: got %q, want %q", says, version, want)
		}
	}
	if _, version, err := f.runc(t.Context(), ""); err != nil || version != RuncVersion {
		t.Errorf("none was named: version %q, %v, want the carried one", version, err)
	}
	if _, _, err := f.runc(t.Context(), filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("a file that is not there will do")
	}
}

func TestResidentIsUsedOnlyWithTheEmbeddedRunc(t *testing.T) {
	dir := t.TempDir()
	host := script(t, dir, "runc", "runc version 1.5.2")
	all := fstest.MapFS{"files/runc.zst": {}, "files/resident.zst": {}, "files/skeeper.zst": {}}
	for name, tt := range map[string]struct {
		embedded fstest.MapFS
		flag     string
		want     bool
	}{
		"embedded":        {all, "", true},
		"--runc":          {all, host, false},
		"the host's runc": {fstest.MapFS{"files/skeeper.zst": {}}, "", false},
	} {
		p, err := finder{carried: tt.embedded, beside: dir}.find(t.Context(), Want{Runc: tt.flag})
		if got := p.Resident != nil; err != nil || got != tt.want {
			t.Errorf("%s: resident = %v, %v; want %v", name, got, err, tt.want)
		}
	}
}

func TestAShimIsSkeinsOwnAndOfTheSameVersion(t *testing.T) {
	beside := t.TempDir()
	t.Setenv("PATH", beside)
	f := finder{carried: fstest.MapFS{}, beside: beside, version: "v1.2.3+dirty"}
	refused := func(want string) {
		t.Helper()
		_, err := f.own("skeeper", shimPackage)
		var missing *MissingError
		if !errors.As(err, &missing) || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
		if !strings.Contains(missing.Hint(), shimPackage+"@v1.2.3,") {
			t.Errorf("the hint is %q, and does not say how to install it", missing.Hint())
		}
	}
	refused("there is none beside it")
	script(t, beside, "skeeper", "")
	refused("is not skein's skeeper")
	self, err := os.ReadFile("/proc/self/exe") // a program of this module, if another one
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(beside, "skeeper"), self, 0o755); err != nil { //nolint:gosec // it is to be found
		t.Fatal(err)
	}
	refused("is not skein's skeeper")
}
