package podspec

import (
	"strings"
	"testing"
)

func TestValidImage(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0a", 32)
	good := []string{
		"nginx", "nginx:1.27", "skein/demo:v1", "library/nginx@" + digest, "nginx:1.27@" + digest, "localhost/x", "localhost:5000/x:y",
		"registry.example.com/a/b/c:v1.2_3-x", "192.0.2.1:5000/x", "a__b/c-d.e", "a---b", "ghcr.io/o/r:" + strings.Repeat("t", 128),
	}
	bad := []string{
		"", "Nginx", "nginx:", ":x", "a b", "nginx:-x", "nginx@sha256:00", "nginx@md5:" + strings.Repeat("0", 64), "a//b", "/a", "a/", "a..b", "a___b",
		"-a", "a-", "../x", "http://a/b", "bad_host.com/x:y z", "ghcr.io:port/x", "x:" + strings.Repeat("t", 129), strings.Repeat("a", 600), "a\n", "ghcr..io/x",
	}
	for _, ref := range good {
		if err := ValidImage(ref); err != nil {
			t.Errorf("ValidImage(%q) = %v, want nil", ref, err)
		}
	}
	for _, ref := range bad {
		if ValidImage(ref) == nil {
			t.Errorf("%q was accepted", ref)
		}
	}
	for ref, want := range map[string]bool{"a": true, "a:latest": true, "a:v1": false, "h:5000/a": true, "h:5000/a:b": false, "a@" + digest: false} {
		if latest(ref) != want {
			t.Errorf("latest(%q) = %v, want %v", ref, !want, want)
		}
	}
}
