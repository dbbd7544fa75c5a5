package shim

import (
	"os"
	"testing"
)

func TestRemoveStaleHold(t *testing.T) {
	write := func(text string) func(Dir) error {
		return func(d Dir) error { return os.WriteFile(d.Hold(), []byte(text), 0o600) }
	}
	for name, tt := range map[string]struct {
		create   func(Dir) error
		wantKept bool
	}{
		"no hold":         {func(Dir) error { return nil }, false},
		"no owner":        {write(""), true},
		"running owner":   {Dir.HoldWhileRunning, true},
		"reused PID":      {write("1 18446744073709551615 " + BootID()), false},
		"an earlier boot": {write("1 1 another-boot"), false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := Dir(t.TempDir())
			if err := tt.create(dir); err != nil {
				t.Fatal(err)
			}

			if err := dir.RemoveStaleHold(); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(dir.Hold()); (err == nil) != tt.wantKept {
				t.Errorf("stat of the hold file: %v, want it kept: %v", err, tt.wantKept)
			}
		})
	}
}
