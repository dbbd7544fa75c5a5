package exclude

import (
	"path"
	"strings"
	"testing"
)

func TestExcludes(t *testing.T) {
	for _, tt := range []struct {
		patterns, name string
		want           bool
	}{
		{"*.log", "/srv/app/a.log", true},
		{"*.log", "/srv/app/a.log.1", false},
		{"cache", "/srv/app/cache/a/b", true},
		{"cache/", "/srv/app/cache", true},
		{"./data/cache", "/srv/app/data/cache/a", true},
		{"data/cache", "/srv/app/data/x/cache", false},
		{"/app", "/srv/app", false},
		{"/srv/*/tmp", "/srv/app/tmp/a", true},
		{"/srv/*/tmp", "/srv/app/data/tmp", false},
		{"/srv/**/tmp", "/srv/tmp", true},
		{"/srv/**/tmp", "/srv/app/data/tmp", true},
		{"a/**/b/c", "/a/b/x/b/c", true},
		{"[ab].txt", "/b.txt", true},
		{"*.log !keep.log", "/srv/keep.log", false},
		{"!keep.log *.log", "/srv/keep.log", true},
		{"logs !keep.log", "/srv/logs/keep.log", true},
		{"/srv/* !/srv/app", "/srv/app/data", false},
		{"*.log", "/srv/\xff.log", true},
	} {
		list, err := Parse(strings.Fields(tt.patterns))
		if err != nil {
			t.Fatal(err)
		}
		if got := list.Excludes(tt.name); got != tt.want {
			t.Errorf("Parse(%q).Excludes(%q) = %t, want %t", tt.patterns, tt.name, got, tt.want)
		}
	}
}

func TestInvalidPatternsAreRefused(t *testing.T) {
	for _, pattern := range []string{"", "!", "/", ".", "a/[b", strings.Repeat("a", maxLength+1)} {
		if _, err := Parse([]string{pattern}); err == nil {
			t.Errorf("Parse(%.20q) succeeded", pattern)
		}
	}
}

func FuzzExcludes(f *testing.F) {
	f.Add("a/**/b", "!*.go", "a/x/b")
	f.Fuzz(func(t *testing.T, first, second, name string) {
		list, err := Parse([]string{first, second})
		if err != nil {
			return
		}

		name = path.Join("/", name)
		if name != "/" && list.Excludes(name) && !list.Excludes(name+"/child") {
			t.Errorf("%q and %q exclude %q, but not its child", first, second, name)
		}
	})
}
