package inplace_test

import (
	"testing"

	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestBackupAdviceIsSafeToPaste(t *testing.T) {
	for _, tt := range []struct {
		paths []string
		want  string
	}{
		{[]string{"/srv/pg-data"}, `keep your own backup, or convert it with "skein volume mirror /srv/pg-data -n shop"`},
		{[]string{"/dev/dri", "/srv/a", "/srv/b"}, `keep your own backup, or convert each, as in "skein volume mirror /srv/a -n shop"`},
		{[]string{"/srv/Ana's $files"}, `keep your own backup, or convert it with "skein volume mirror '/srv/Ana'\''s $files' -n shop"`},
		{[]string{"/etc/ssl"}, "keep your own backup"},
	} {
		if got := inplace.BackupAdvice("shop", tt.paths); got != tt.want {
			t.Errorf("BackupAdvice(%q) = %s, want %s", tt.paths, got, tt.want)
		}
	}
}
