package payload

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// script writes an executable that prints text.
func script(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho '"+text+"'\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestFindInstalledRunc(t *testing.T) {
	dir, path := t.TempDir(), t.TempDir()
	t.Setenv("PATH", path+":/usr/bin:/bin")
	f := finder{embedded: fstest.MapFS{}, dir: dir}
	if f.lookPath("runc") == "" {
		_, _, err := f.runc(t.Context(), "")
		var missing *MissingError
		if !errors.As(err, &missing) || !strings.Contains(missing.Hint(), "--runc FILE") {
			t.Errorf("without runc: error = %v, want one with a hint", err)
		}
	}
	script(t, path, "runc", "runc version 1.1.5+ds1")
	if _, version, err := f.runc(t.Context(), ""); err != nil || version != "1.1.5+ds1" {
		t.Errorf("runc in PATH: got version %q, %v; want 1.1.5+ds1", version, err)
	}
	script(t, dir, "runc", "runc version 1.3.0")
	program, version, err := f.runc(t.Context(), "")
	if err != nil || version != "1.3.0" {
		t.Fatalf("runc next to skeind: got version %q, %v; want 1.3.0", version, err)
	}
	if data, err := program(); err != nil || !strings.Contains(string(data), "1.3.0") {
		t.Errorf("program() = %q, %v; want the contents of the runc next to skeind", data, err)
	}
}

func TestRuncVersionCheck(t *testing.T) {
	f := finder{embedded: fstest.MapFS{"files/runc.zst": {Data: []byte("carried")}}}
	for output, want := range map[string]string{ // the version, or part of the error
		"runc version 1.1.0":         "1.1.0",
		"runc version 2.0.0-rc.1":    "2.0.0-rc.1",
		"crun version 1.14":          "1.14 (crun)",
		"runc version 1.0.3":         "requires 1.1 or later",
		"runc version unknown":       "requires 1.1 or later",
		"I am something else":        "is not runc",
		"usage: something --verbose": "is not runc",
	} {
		_, version, err := f.runc(t.Context(), script(t, t.TempDir(), "other", output))
		if err != nil {
			version = err.Error()
		}
		if !strings.Contains(version, want) {
			t.Errorf("%q: got %q, want %q", output, version, want)
		}
	}
	if _, version, err := f.runc(t.Context(), ""); err != nil || version != RuncVersion {
		t.Errorf("without --runc: version = %q, %v; want the embedded one", version, err)
	}
	if _, _, err := f.runc(t.Context(), filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("a missing file was accepted")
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
		p, err := finder{embedded: tt.embedded, dir: dir}.find(t.Context(), Options{Runc: tt.flag})
		if got := p.Resident != nil; err != nil || got != tt.want {
			t.Errorf("%s: resident = %v, %v; want %v", name, got, err, tt.want)
		}
	}
}

func TestFindRejectsForeignShim(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	f := finder{embedded: fstest.MapFS{}, dir: dir, version: "v1.2.3+dirty"}
	wantError := func(want string) {
		t.Helper()
		_, err := f.moduleProgram("skeeper", shimPackage)
		var missing *MissingError
		if !errors.As(err, &missing) || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
		if !strings.Contains(missing.Hint(), shimPackage+`@v1.2.3"`) {
			t.Errorf("hint = %q, want the install command", missing.Hint())
		}
	}
	wantError("which was not found in")
	script(t, dir, "skeeper", "")
	wantError("is not skein's skeeper")
	self, err := os.ReadFile("/proc/self/exe") // a different program from this module
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "skeeper"), self, 0o755); err != nil {
		t.Fatal(err)
	}
	wantError("is not skein's skeeper")
}
