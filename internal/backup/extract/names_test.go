package extract

import (
	"path"
	"strings"
	"testing"
)

func TestValidOnWindows(t *testing.T) {
	for name, want := range map[string]bool{
		"report.txt": true, ".profile": true, "a b": true, "日本語": true,
		`..\x`: false, "file:stream": false, "what?": false, "line\nbreak": false, "dot.": false, "space ": false,
	} {
		if got := validOnWindows(name); got != want {
			t.Errorf("validOnWindows(%q) = %v, want %v", name, got, want)
		}
	}
}

func TestMayEscape(t *testing.T) {
	for _, tt := range []struct {
		name, target string
		want         bool
	}{
		{"link", "file", false},
		{"dir/link", "../file", false},
		{"link", "../file", true},
		{"dir/link", "../../file", true},
		{"link", "/etc/hostname", true},
		{"link", "other/../file", true},
	} {
		if got := mayEscape(tt.name, tt.target); got != tt.want {
			t.Errorf("mayEscape(%q, %q) = %v, want %v", tt.name, tt.target, got, tt.want)
		}
	}
}

func FuzzVolumePath(f *testing.F) {
	for _, name := range []string{"data/", "data/a/", "data/a/b", "data//", "data/../x", "data/a/./b", "data", "other/a"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		got, err := volumePath(name)
		if err != nil {
			return
		}
		if joined := path.Join(dataDir, got); joined != strings.TrimSuffix(name, "/") || !strings.HasPrefix(joined+"/", dataDir) {
			t.Errorf("volumePath(%q) = %q, which is not clean or not in the volume", name, got)
		}
	})
}
