package autoupdate

import (
	"strings"
	"testing"
)

func TestCaveats(t *testing.T) {
	const sundays = "sun 02:00-04:00 Europe/Berlin"
	for _, tt := range []struct {
		rule  Rule
		mount string
		want  string
	}{
		{rule: Rule{Reference: "app:v1.2.3-alpine"}, want: "the tag v1.2.3-alpine is an exact version"},
		{rule: Rule{Reference: "postgres:17.2"}, want: "exact version"},
		{rule: Rule{Reference: "minio/minio:RELEASE.2025-04-22T22-12-26Z"}, want: "exact version"},
		{rule: Rule{Reference: "postgres:17-alpine3.21"}},
		{rule: Rule{Reference: "10.0.0.1:5000/mariadb:10.11"}},
		{rule: Rule{Reference: "wordpress"}, mount: webRoot, want: "do not update WordPress itself"},
		{rule: Rule{Reference: "wordpress:cli"}, mount: webRoot},
		{rule: Rule{Reference: "ann/wordpress"}, mount: webRoot + "/wp-content"},
		{rule: Rule{Mode: Auto, Window: sundays, MinAge: 7 * day}, want: "up to 14 days"},
		{rule: Rule{Mode: Auto, Window: sundays, MinAge: DefaultMinAge}, want: "up to 10 days"},
		{rule: Rule{Mode: Auto, Window: sundays}},
		{rule: Rule{Mode: Notify, Window: sundays, MinAge: 7 * day}},
		{rule: Rule{Mode: Auto, Window: DefaultWindow, MinAge: DefaultMinAge}},
	} {
		got := strings.Join(tt.rule.Caveats([]string{tt.mount}), "\n")
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: got %q, want %q", tt.rule, got, tt.want)
		}
	}
}
