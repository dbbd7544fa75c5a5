package schedule

import (
	"bytes"
	"compress/gzip"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// To update zones.gz from the newest tzdata package:
//
//	go test ./agent/object/schedule -run TestEmbeddedZones -update-zones /usr/share/zoneinfo/tzdata.zi
var updateZones = flag.String("update-zones", "", "compile this tzdata.zi with zic and write zones.gz")

func TestEmbeddedZones(t *testing.T) {
	if *updateZones != "" {
		packed := packZones(t, *updateZones)
		if err := os.WriteFile("zones.gz", packed, 0o644); err != nil {
			t.Fatal(err)
		}
		packedZones = packed
	}
	for name, want := range map[string]string{"": "+00", "Europe/Berlin": "+01", "America/New_York": "-05", "Asia/Kathmandu": "+0545", "CET": "+01"} {
		zone, ok := Zone(name)
		if !ok {
			t.Errorf("zone %q not found", name)
			continue
		}
		if got := time.Date(2026, 12, 21, 0, 0, 0, 0, zone).Format("-07"); got != want && time.Date(2026, 12, 21, 0, 0, 0, 0, zone).Format("-0700") != want {
			t.Errorf("%s: offset %s, want %s", name, got, want)
		}
	}
	for _, name := range []string{"Local", "europe/berlin", "../etc/passwd", "Europe"} {
		if _, ok := Zone(name); ok {
			t.Errorf("invalid zone %q was accepted", name)
		}
	}
	if n := len(ZoneNames()); n < 500 {
		t.Errorf("got %d zones, want at least 500", n)
	}
}

func packZones(t *testing.T, file string) []byte {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "zic", "-b", "slim", "-d", dir, file).CombinedOutput(); err != nil {
		t.Fatalf("zic: %v: %s", err, out)
	}
	names := map[string][]string{} // by data
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		names[string(data)] = append(names[string(data)], name)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	zw, err := gzip.NewWriterLevel(&out, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	zw.Comment = versionOf(file)
	for _, data := range slices.Sorted(maps.Keys(names)) {
		slices.Sort(names[data])
		fmt.Fprintln(zw, len(data), strings.Join(names[data], " "))
		fmt.Fprint(zw, data)
	}
	if err := zw.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestNewerZoneDatabaseWins(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cache := &zoneCache{dirs: []string{"", dir}}
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// On this host, Japan has adopted the time of Nepal.
	const builtIn, host = "+0900", "+0545"
	nepal := string(embedded().zones["Asia/Kathmandu"])
	for _, step := range []struct{ name, file, text, want string }{ // all steps share one cache
		{"no zone on the host", "Atlantis", nepal, builtIn},
		{"unknown version", "Japan", nepal, host},
		{"older", versionFile, "# version 2020a\n", builtIn},
		{"same version", versionFile, "# version " + embedded().version + "\n#\n", host},
		{"older again", versionFile, "# version 2020a-dirty\n", builtIn},
		{"newer", versionFile, "# version 2999a\n", host},
		{"damaged", "Japan", "TZif", builtIn},
	} {
		write(step.file, step.text)
		zone, ok := cache.load("Japan")
		if !ok {
			t.Fatalf("%s: zone not found", step.name)
		}
		if got := time.Date(2026, 6, 1, 0, 0, 0, 0, zone).Format("-0700"); got != step.want {
			t.Errorf("%s: offset %s, want %s", step.name, got, step.want)
		}
	}
	if _, ok := cache.load("Atlantis"); ok {
		t.Error("a name that other nodes may not know was accepted")
	}
}
