package sftpstore

import (
	"strings"
	"testing"
)

var locations = map[string]Location{
	"sftp://nas/backups":               {Host: "nas", Path: "/backups"},
	"sftp://ana@nas:2222//srv/a b%20/": {User: "ana", Host: "nas", Port: "2222", Path: "/srv/a b%20"},
	"sftp://a@b.example@[::1]/~/skein": {User: "a@b.example", Host: "::1", Path: "skein"},
	"sftp://nas/~":                     {Host: "nas", Path: "."},
	"sftp://nas/~ana":                  {Host: "nas", Path: "/~ana"},
	"sftp://nas":                       {},
	"sftp://nas:/srv":                  {},
	"sftp://nas:0/srv":                 {},
	"sftp://ana:hunter2@nas/srv":       {},
	"sftp://-oProxyCommand=x/srv":      {},
	"sftp://nas/a\x1bb":                {},
}

func TestParseLocation(t *testing.T) {
	t.Parallel()
	for text, want := range locations {
		got, err := ParseLocation(text)
		if got != want || (err == nil) != (want != Location{}) {
			t.Errorf("ParseLocation(%q) = %+v, %v, want %+v", text, got, err, want)
		}
		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error has the password: %v", err)
		}
	}
}

func FuzzParseLocation(f *testing.F) {
	for text := range locations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		l, err := ParseLocation(text)
		if err != nil {
			return
		}
		if again, err := ParseLocation(l.String()); again != l {
			t.Errorf("%q is %+v, but its canonical form is %+v (%v)", text, l, again, err)
		}
		if strings.HasPrefix(l.Host, "-") || strings.HasPrefix(l.User, "-") {
			t.Errorf("%+v looks like an option", l)
		}
	})
}
