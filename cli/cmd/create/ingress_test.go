package create

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/spec"
)

func FuzzAddRule(f *testing.F) {
	for _, seed := range []string{"a.test/*=web:80,tls=s", "/x=web:http", "*.a.test/api*=api:1,tls", "a=b", "/=:,"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var ing spec.IngressSpec
		if !addRule(&ing, text) {
			if len(ing.Rules)+len(ing.TLS) > 0 {
				t.Fatalf("rejected %q, but added %+v", text, ing)
			}
			return
		}
		rule := ing.Rules[0]
		path := rule.HTTP.Paths[0]
		want := rule.Host + path.Path
		if path.PathType == "Prefix" {
			want += "*"
		}
		if want += "=" + path.Backend.Service.Name + ":"; !strings.HasPrefix(text, want) {
			t.Errorf("%q was parsed as %q", text, want)
		}
	})
}
