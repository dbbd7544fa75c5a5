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
				t.Fatalf("addRule(%q) = false but added %+v, want no change", text, ing)
			}
			return
		}
		rule := ing.Rules[0]
		path := rule.HTTP.Paths[0]
		want := rule.Host + path.Path
		if path.PathType == "Prefix" {
			want += "*"
		}

		want += "=" + path.Backend.Service.Name + ":"
		if !strings.HasPrefix(text, want) {
			t.Errorf("addRule(%q) added the rule %q, want a prefix of the input", text, want)
		}
	})
}
