package release

import (
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func TestReadKeys(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	secret := w.run("sed -n 3p key")

	for _, tt := range []struct{ name, script, want string }{
		{"one key", `cat key.pub`, "1 keys"},
		{"no comment and no newline", `cut -d' ' -f1,2 key.pub | tr -d '\n'`, "1 keys"},
		{"two keys and comments", `echo '# old'; cat other.pub; echo; cat key.pub`, "2 keys"},
		{"BOM and CRLF", `printf '\357\273\277'; cat key.pub other.pub | sed 's/$/\r/'`, "2 keys"},
		{"UTF-16", `iconv -t UTF-16 key.pub`, "1 keys"},
		{"empty file", `echo '# none'`, "contains no public key"},
		{"private key", `cat key`, "contains a private key"},
		{"private key with BOM and CRLF", `printf '\357\273\277'; sed 's/$/\r/' key`, "contains a private key"},
		{"private key after a public one", `cat key.pub key`, "contains a private key"},
		{"private key without its header", `sed 1,2d key`, "input:1: not an OpenSSH public key"},
		{"truncated second key", `cat key.pub; cut -c-40 other.pub`, "input:2: not an OpenSSH public key"},
		{"fingerprint", `ssh-keygen -l -f key.pub`, "input:1: not an OpenSSH public key"},
		{"key with an option", `echo "cert-authority $(cat key.pub)"`, "are not supported"},
		{"allowed signer", `echo "a@example.com $(cat key.pub)"`, "are not supported"},
		{"allowed signer with an option", `echo "a@example.com namespaces=\"git\" $(cat key.pub)"`, "are not supported"},
		{"RFC 4716", `ssh-keygen -e -f key.pub`, "ssh-keygen -i -m RFC4716"},
		{"PKCS #8", `ssh-keygen -q -t ecdsa -N '' -f ecdsa; ssh-keygen -e -m PKCS8 -f ecdsa.pub`, "ssh-keygen -i -m PKCS8"},
		{"certificate", `ssh-keygen -q -s other -I expired -V 20200101:20200102 key.pub; cat key-cert.pub`, "are not supported"},
	} {
		w.run("exec >input; " + tt.script)
		keys, err := readKeys(w.path("input"))
		got := fmt.Sprint(len(keys), " keys")
		if err != nil {
			got = err.Error() + "; " + clierr.From(err).Hint
		}
		if !strings.Contains(got, tt.want) || strings.Contains(got, secret) {
			t.Errorf("%s: got %s, want %s and nothing of the private key", tt.name, got, tt.want)
		}
	}
}

func TestSignedByFlag(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	secret := w.run("sed -n 3p key")

	for _, tt := range []struct {
		name   string
		values []string
		want   string
	}{
		{"not set", nil, "0 keys"},
		{"two files", []string{w.path("key.pub"), w.path("other.pub")}, "2 keys"},
		{"empty value", []string{""}, "--signed-by requires a file"},
		{"empty second value", []string{w.path("key.pub"), ""}, "--signed-by requires a file"},
		{"private key", []string{w.run("cat key")}, "the name of a file, not its contents"},
		{"private key on one line", []string{w.run("echo $(cat key)")}, "the name of a file, not its contents"},
		{"URL", []string{"https://example.com/a.keys"}, "cannot read the --signed-by file https://example.com/a.keys: no such file"},
	} {
		args := []string{"skein"}
		for _, value := range tt.values {
			args = append(args, "--signed-by", value)
		}

		var got string
		app := &cli.App{Flags: Flags(), HideHelp: true, Action: func(c *cli.Context) error {
			opt, err := OptionsFrom(c)
			got = fmt.Sprint(len(opt.Keys), " keys")
			if err != nil {
				got = err.Error()
			}
			return nil
		}}
		if err := app.RunContext(t.Context(), args); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(got, tt.want) || strings.Contains(got, secret) {
			t.Errorf("%s: got %s, want %s and nothing of the private key", tt.name, got, tt.want)
		}
	}
}
