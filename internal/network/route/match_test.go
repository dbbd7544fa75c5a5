package route

import (
	"slices"
	"strings"
	"testing"
)

func TestMatch(t *testing.T) {
	t.Parallel()
	rules := []Rule{
		{Type: Default, Service: "default"},
		{Type: Prefix, Path: "/v1/", Service: "v1"},
		{Type: Prefix, Path: "/v1", Service: "duplicate"},
		{Type: Prefix, Path: "/v1/admin", Service: "admin"},
		{Type: Exact, Path: "/v1/admin", Service: "exact"},
		{Type: Exact, Path: "/dir/", Service: "dir"},
		{Type: Regexp, Path: "/api(/|$)(.*)", Service: "api"},
		{Type: Regexp, Path: "/v.", Service: "short"},
		{Type: Regexp, Path: "/x)|(/y", Service: "invalid"},
		{Type: "Future", Path: "/future", Service: "unknown"},
	}
	m := NewMatcher(rules)
	for path, want := range map[string]string{
		"": "default", "/": "default", "/dir": "default", "/dir/": "dir", "/dir/x/..": "dir", "/dir/.": "dir",
		"/v1": "v1", "/v1/": "v1", "/v1/x": "v1", "/v11": "short", "/v1.html": "short", "/V1": "short",
		"/v1/admin": "exact", "/v1/admin/": "admin", "/v1/administration": "v1",
		"//v1//admin/x": "admin", "/x/../v1/./admin/x": "admin", "/../../v1/admin": "exact",
		"/api": "api", "/API/a\nb": "api", "/apis": "default", "/z/api": "default", "/x": "default", "/z/y": "default", "/future": "default",
	} {
		if got := rules[m.Match(path)].Service; got != want {
			t.Errorf("Match(%q) = %s, want %s", path, got, want)
		}
	}
	if got := NewMatcher(rules[1:]).Match("/other"); got != -1 {
		t.Errorf("Match without a default rule = %d, want -1", got)
	}
}

// segments is an independent model of Clean.
func segments(path string) (parts []string, directory bool) {
	for part := range strings.SplitSeq(path, "/") {
		directory = part == "" || part == "." || part == ".."
		if part == ".." && len(parts) > 0 {
			parts = parts[:len(parts)-1]
		} else if !directory {
			parts = append(parts, part)
		}
	}
	return parts, directory
}

func FuzzMatch(f *testing.F) {
	f.Add("/a", "/a/b/", "/a/b", "/a/b")
	f.Add("/", "/admin", "/admin/", "/x/..//admin/.")
	f.Add("/v1/", "/v1", "", "/v11")
	f.Add("/a/..", "a", "/", "../a/.b")
	f.Fuzz(func(t *testing.T, prefix1, prefix2, exact, path string) {
		rules := []Rule{{Type: Prefix, Path: prefix1}, {Type: Prefix, Path: prefix2}, {Type: Exact, Path: exact}}
		parts, directory := segments(path)
		want := -1
		longest := -1
		for i, r := range rules {
			p, d := segments(r.Path)
			if r.Type == Exact && slices.Equal(p, parts) && d == directory {
				want = i
			} else if r.Type == Prefix && len(p) > longest && len(p) <= len(parts) && slices.Equal(p, parts[:len(p)]) {
				want = i
				longest = len(p)
			}
		}
		if got := NewMatcher(rules).Match(path); got != want {
			t.Errorf("Match(%q) = %d, want %d", path, got, want)
		}
	})
}

func TestCompileLimitsSize(t *testing.T) {
	t.Parallel()
	for expr, valid := range map[string]bool{
		"/[^/]{1,255}/[0-9a-f]{64}": true, strings.Repeat("/a", 512): true, strings.Repeat(".{1000}", 3): false, "/(abc){1000}": false,
	} {
		if _, err := Compile(expr); (err == nil) != valid {
			t.Errorf("Compile(%.40q) = %v, want valid: %t", expr, err, valid)
		}
	}
}
