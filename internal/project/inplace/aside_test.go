package inplace

import (
	"testing"
	"time"
)

func TestOriginalOf(t *testing.T) {
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	for aside, want := range map[string]string{
		AsideName("/srv/shop/data", false, now):         "/srv/shop/data",
		AsideName("/srv/shop/app.conf", true, now):      "/srv/shop/app.conf",
		AsideName("/srv/shop/.gitignore", false, now):   "/srv/shop/.gitignore",
		"/srv/data/data.moved-to-skein-20270102-030405": "/srv/data/data", // of release 0.7.0
	} {
		if got := OriginalOf(aside); got != want {
			t.Errorf("OriginalOf(%q) = %q, want %q", aside, got, want)
		}
	}
}
