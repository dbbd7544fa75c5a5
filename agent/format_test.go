package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestUnsupportedDataDirFormatIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		fmt.Sprintln(DefaultFormat + 1): fmt.Sprintf("has format %d, but this build supports only up to format %d", DefaultFormat+1, DefaultFormat),
		"9999":                          "has format 9999",
		"0":                             "invalid format",
		"":                              "invalid format",
		"newest":                        "invalid format",
		"-1":                            "invalid format",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "format"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg := Config{Name: "n1", DataDir: dir, Init: true, Logger: slog.New(slog.DiscardHandler)}
		cfg.Advertise = netip.MustParseAddrPort("192.0.2.1:7373") // the host may have no address
		for op, do := range map[string]func() error{
			"checking": func() error { return Check(cfg) },
			"starting": func() error { return Run(t.Context(), cfg) },
		} {
			err := do()
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s with format %q: got %v, want one line containing %q", op, text, err, want)
			}
			if usage := (*UsageError)(nil); strings.HasPrefix(want, "has") && !errors.As(err, &usage) {
				t.Errorf("%s with format %q: got %T, want a UsageError so that the shim does not restart the agent", op, text, err)
			}
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 1 {
			t.Errorf("format %q: got directory entries %v, error %v; want only the format file", text, entries, err)
		}
	}
}
