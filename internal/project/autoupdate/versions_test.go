package autoupdate

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestVersionChanges(t *testing.T) {
	env := func(entries ...string) Build { return Build{Env: entries} }
	built := func(label string, year int) Build {
		return Build{Label: label, Created: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)}
	}

	for _, tt := range []struct {
		reference     string
		running, next Build
		want          string
	}{
		{"mariadb:lts", env("MARIADB_VERSION=1:10.11.9+maria~ubu2204"), env("MARIADB_VERSION=1:10.11.10+maria~ubu2404"), ""},
		{"mariadb:11", env("MARIADB_VERSION=1:11.4.7+maria~ubu2404"), env("MARIADB_VERSION=1:11.8.4+maria~ubu2404"), "the major version of mariadb from 11.4.7 to 11.8.4"},
		{"mysql", env("MYSQL_VERSION=9.2.0-1.el9"), env("MYSQL_VERSION=9.3.0-1.el9"), "the major version of mysql from 9.2.0 to 9.3.0"},
		{"ann/cloud", env("NEXTCLOUD_VERSION=30.0.7"), env("NEXTCLOUD_VERSION=32.0.2"), "the major version of nextcloud from 30.0.7 to 32.0.2"},
		{"nextcloud", env("NEXTCLOUD_VERSION=27.0.2", "PHP_VERSION=7.4"), env("NEXTCLOUD_VERSION=27.1.0", "PHP_VERSION=8.2"), ""},
		{"hub.test:5000/ann/mariadb:latest", built("10.11.8-r0", 2025), built("11.4.2-r0", 2026), "the major version of mariadb from 10.11.8 to 11.4.2"},
		{"postgres:17", env("PG_VERSION=17.5-1.pgdg120+1"), env("PG_VERSION=17.6-1.pgdg13+1"), Collations},
		{"postgres:17-bookworm", env("PG_VERSION=17.5-1.pgdg120+1"), env("PG_VERSION=17.6-1.pgdg12+1"), ""},
		{"postgres:17-alpine", env("PG_VERSION=17.9"), env("PG_VERSION=17.10"), ""},
		{"postgres:17", env("PG_VERSION=17.10"), env("PG_VERSION=17.9"), "from version 17.10 to the older version 17.9"},
		{"nginx", env("NGINX_VERSION=1.29.0"), env("NGINX_VERSION=1.28.1"), "from version 1.29.0 to the older version 1.28.1"},
		{"app", built("v2.0.0", 2025), built("v1.9.5", 2026), "from version 2.0.0 to the older version 1.9.5"},
		{"app", built("v1.9.5", 2026), built("v2.0.0", 2025), ""},
		{"app", built("main", 2026), built("main", 2025), "to an older build from 2025-01-01"},
		{"app", built("", 2026), built("", 1970), ""},
		{"app", built("9876543", 2025), built("1234567", 2026), ""},
		{"app", built("9a76543", 2025), built("1b34567", 2026), ""},
	} {
		if got := strings.Join(VersionChanges(tt.reference, tt.running, tt.next), "; "); got != tt.want {
			t.Errorf("%s from %v to %v: got %q, want %q", tt.reference, tt.running, tt.next, got, tt.want)
		}
	}
}

func FuzzParseVersion(f *testing.F) {
	f.Add("1:11.4.2+maria~ubu2404")
	f.Add("v2026.01.99999999999999999999")
	f.Fuzz(func(t *testing.T, text string) {
		v := parseVersion(text)
		if again := parseVersion(v.String()); !slices.Equal(again, v) {
			t.Errorf("%q is version %s, which reads back as %s", text, v, again)
		}
	})
}
