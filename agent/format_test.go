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

func TestADataDirectoryOfANewerFormatIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		fmt.Sprintln(DefaultFormat + 1): fmt.Sprintf("has format %d, and this build reads up to %d", DefaultFormat+1, DefaultFormat),
		"9999":                          "has format 9999",
		"0":                             "no format",
		"":                              "no format",
		"newest":                        "no format",
		"-1":                            "no format",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "format"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg := Config{Name: "n1", DataDir: dir, Init: true, Logger: slog.New(slog.DiscardHandler)}
		cfg.Advertise = netip.MustParseAddrPort("192.0.2.1:7373") // the host may have no address
		for how, do := range map[string]func() error{
			"checking": func() error { return Check(cfg) },
			"starting": func() error { return Run(t.Context(), cfg) },
		} {
			err := do()
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s with %q: %v, want one line with %q", how, text, err, want)
			}
			if usage := (*UsageError)(nil); strings.HasPrefix(want, "has") && !errors.As(err, &usage) {
				t.Errorf("%s with %q: %T, want a UsageError, after which no shim starts it again", how, text, err)
			}
		}
		left, err := os.ReadDir(dir)
		if err != nil || len(left) != 1 {
			t.Errorf("with %q there is %v afterwards, %v", text, left, err)
		}
	}
}
