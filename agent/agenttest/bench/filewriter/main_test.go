package main

import (
	"os"
	"testing"
)

// The lab tests rely on check to reject a backup that is damaged or not from one point in time.
func TestCheck(t *testing.T) {
	t.Parallel()
	const writes = 11 // more than the slots of both files
	for _, tt := range []struct {
		name    string
		omitted int // a write
		damage  func(path string) error
		wantErr bool
	}{
		{name: "intact"},
		{name: "an earlier write is missing", omitted: writes - 1, wantErr: true},
		{name: "changed byte", damage: func(path string) error { return writeDurably(path, []byte("y"), 100) }, wantErr: true},
		{name: "truncated file", damage: func(path string) error { return os.Truncate(path, 100) }, wantErr: true},
		{name: "missing file", damage: os.Remove, wantErr: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			set := fileSet{dir: t.TempDir(), count: 2}
			if err := set.fill(); err != nil {
				t.Fatal(err)
			}
			for number := 1; number <= writes; number++ {
				if number == tt.omitted {
					continue
				}
				if err := set.write(number); err != nil {
					t.Fatal(err)
				}
			}
			if tt.damage != nil {
				if err := tt.damage(set.path(1)); err != nil {
					t.Fatal(err)
				}
			}

			last, err := set.check()
			if (err != nil) != tt.wantErr || err == nil && last != writes {
				t.Errorf("check() = %d, %v; want write %d or an error (%t)", last, err, writes, tt.wantErr)
			}
		})
	}
}
