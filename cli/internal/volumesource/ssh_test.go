package volumesource

import (
	"slices"
	"strings"
	"testing"
)

func TestParseRemote(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]*remote{
		"old/srv/data":                {host: "old", path: "/srv/data"},
		"me@old.example.com:2222/a b": {user: "me", host: "old.example.com", port: "2222", path: "/a b"},
		"me@corp@[::1]:22/%41?#":      {user: "me@corp", host: "::1", port: "22", path: "/%41?#"},
		"old/~/-data":                 {host: "old", path: "./-data"},
		"-oProxyCommand=id/x":         nil,
		"-old/x":                      nil,
		"me@-old/x":                   nil,
		"-me@old/x":                   nil,
		"`id`/x":                      nil,
		"me:secret@old/x":             nil,
		"old:0/x":                     nil,
		"old:65536/x":                 nil,
		"old:/x":                      nil,
		"old\n/x":                     nil,
		"old":                         nil,
		"old/":                        nil,
		"/x":                          nil,
	} {
		got, err := parseRemote(sshScheme + text)
		if (err != nil) != (want == nil) || want != nil && *got != *want {
			t.Errorf("parseRemote(%q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func FuzzParseRemote(f *testing.F) {
	for _, text := range []string{"me@old:22/it's", "[::1]/~/x", "-o/x"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		r, err := parseRemote(sshScheme + text)
		if err != nil {
			return
		}
		if r.host == "" || slices.ContainsFunc([]string{r.user, r.host, r.port}, func(arg string) bool {
			return strings.HasPrefix(arg, "-") || strings.ContainsAny(arg, " \t\n'\"`$\\;&|<>(){}%*?!~#")
		}) {
			t.Errorf("parseRemote(%q) = %+v, which ssh or a shell could misread", text, r)
		}
		if !strings.HasPrefix(r.path, "/") && !strings.HasPrefix(r.path, "./") {
			t.Errorf("parseRemote(%q) has the path %q, which cd could misread", text, r.path)
		}
	})
}
